package idem;

import idem.internal.inbox.AnnotatedConsumers;
import idem.internal.requests.Worker;
import idem.internal.transactions.SharedState;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.SmartLifecycle;

/** The state of each consumer and worker. It is down only for what a restart can cure. */
record LoopsHealth(ListableBeanFactory beans, Supplier<Stream<SharedState>> databases) implements HealthIndicator {
    private static final String FAILED = "failed";
    private static final Set<String> DOWN = Set.of(FAILED, "stalled");

    @Override
    public Health health() {
        Map<String, String> consumers = new TreeMap<>();
        Map<String, String> workers = new TreeMap<>();
        databases.get().flatMap(shared -> AnnotatedConsumers.of(shared).byName().values().stream())
            .forEach(consumer -> add(consumers, consumer));
        for (SmartLifecycle bean : beans.getBeansOfType(SmartLifecycle.class, false, false).values()) {
            if (bean instanceof InboxConsumer consumer && consumer.inbox() != null) {       // a mock has none
                add(consumers, consumer);
            } else if (bean instanceof Worker worker) {
                add(workers, worker.operation(), nameOf(worker.state()));
            }
        }
        boolean isDown = Stream.concat(consumers.values().stream(), workers.values().stream()).anyMatch(DOWN::contains);
        return (isDown ? Health.down() : Health.up()).withDetail("consumers", consumers).withDetail("workers", workers)
            .build();
    }

    private static void add(Map<String, String> states, InboxConsumer consumer) {
        String state = consumer.hasFailed() ? FAILED : nameOf(consumer.status().state());
        add(states, consumer.inbox().core().name().consumer(), state);
    }

    /** The consumers or workers of several databases may have one name. */
    private static void add(Map<String, String> states, String name, String state) {
        states.merge(name, state, (first, second) -> DOWN.contains(first) || "working".equals(second) ? first : second);
    }

    private static String nameOf(Enum<?> state) {
        return state.name().toLowerCase(Locale.ROOT);
    }
}
