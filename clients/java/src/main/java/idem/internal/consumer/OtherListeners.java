package idem.internal.consumer;

import idem.internal.transactions.SharedState;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Predicate;

/** The application's listeners without an inbox. One in a consumer's group would take a share of its events. */
public final class OtherListeners {
    /** The factory of a listener with retry topics hides its settings, and then its brokers count as the same. */
    public record Listener(String name, Optional<Map<String, Object>> settings, String group,
            Predicate<String> readsTopic) { }

    private final List<Listener> listeners = new CopyOnWriteArrayList<>();

    private OtherListeners() { }

    public static OtherListeners of(SharedState shared) {
        return shared.attached(OtherListeners.class, OtherListeners::new);
    }

    public void add(Listener listener) {
        listeners.add(listener);
    }

    void requireNoneCompetesWith(ConsumerPlan plan) {
        for (Listener other : listeners) {
            String brokers = other.settings().map(KafkaClients::brokersOf).orElse(plan.brokers());
            if (plan.group().equals(other.group()) && plan.brokers().equals(brokers)
                    && plan.topics().stream().anyMatch(other.readsTopic())) {
                throw plan.refusalToShareWith("the listener " + other.name(), other.readsTopic());
            }
        }
    }
}
