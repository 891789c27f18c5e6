package idem.internal.listener;

import idem.Idem;
import idem.Inbox;
import idem.internal.inbox.InboxCore;
import idem.internal.transactions.SharedState;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;

/** The application's beans, and the way to what the public classes don't show. A mock of Idem has no state. */
public record Application(ConfigurableListableBeanFactory beans, Function<Idem, SharedState> stateOf,
        Function<Inbox, InboxCore> coreOf) {
    /** The one that annotated methods use. */
    Idem idem() {
        return beans.getBean(Idem.class);
    }

    SharedState database() {
        return stateOf.apply(idem());
    }

    Stream<SharedState> databases() {
        return BeanFactoryUtils.beansOfTypeIncludingAncestors(beans, Idem.class).values().stream().map(stateOf)
            .filter(Objects::nonNull);
    }
}
