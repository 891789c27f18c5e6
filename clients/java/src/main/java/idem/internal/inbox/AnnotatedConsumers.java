package idem.internal.inbox;

import idem.InboxConsumer;
import idem.internal.transactions.SharedState;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** The consumers of a database's annotated listeners, which are no beans. */
public final class AnnotatedConsumers {
    private final Map<String, InboxConsumer> byName = new ConcurrentHashMap<>();

    private AnnotatedConsumers() { }

    public static AnnotatedConsumers of(SharedState shared) {
        return shared.attached(AnnotatedConsumers.class, AnnotatedConsumers::new);
    }

    public void put(String name, InboxConsumer consumer) {
        byName.put(name, consumer);
    }

    public Map<String, InboxConsumer> byName() {
        return Map.copyOf(byName);
    }
}
