package idem.internal.inbox;

import idem.Message;
import idem.internal.transactions.SharedState;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.apache.commons.logging.LogFactory;

/** Logs each event type once whose requeued letters a consumer passes over. */
final class UnexpectedTypes {
    private static final int MAX_TYPES = 100;   // for each consumer, since a producer could make up any number

    private final Map<String, Set<String>> logged = new HashMap<>();

    static UnexpectedTypes of(SharedState shared) {
        return shared.attached(UnexpectedTypes.class, UnexpectedTypes::new);
    }

    synchronized void noteLetter(String consumer, Message letter) {
        String type = Handlers.shownTypeOf(letter);
        Set<String> types = logged.computeIfAbsent(consumer, absent -> new HashSet<>());
        if (types.size() < MAX_TYPES && types.add(type)) {
            LogFactory.getLog("idem").warn(consumer + " passes over requeued dead letters of the type '" + type
                + "', for which it has no handler; unless another inbox of that name has one, " + Handlers.REMEDIES);
        }
    }
}
