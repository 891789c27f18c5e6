package idem.internal.inbox;

import idem.ConsumerStatus;
import idem.internal.transactions.SharedState;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Function;

/** The monitors of one database. There is one for each name, which several inboxes may have. */
public final class ConsumerMonitors {
    private final Map<InboxName, ConsumerMonitor> byName = new ConcurrentHashMap<>();
    private final Map<Object, Function<InboxName, List<ConsumerStatus>>> sources = new ConcurrentHashMap<>();
    private volatile BiConsumer<InboxName, ConsumerMonitor> publisher = (name, monitor) -> { };
    private volatile Duration slowAfter = Duration.ofMinutes(1);

    public static ConsumerMonitors of(SharedState shared) {
        return shared.attached(ConsumerMonitors.class, ConsumerMonitors::new);
    }

    public ConsumerMonitor monitorOf(InboxName name) {
        return byName.computeIfAbsent(name, absent -> {
            var monitor = new ConsumerMonitor(name);
            if (!name.shared().timers().isShutdown()) {
                name.shared().timers().scheduleWithFixedDelay(monitor::check, 1, 1, TimeUnit.SECONDS);
            }
            publisher.accept(name, monitor);
            return monitor;
        });
    }

    /** It gets the present monitors, and later ones. */
    public void publishWith(BiConsumer<InboxName, ConsumerMonitor> value) {
        publisher = value;
        byName.forEach(value);
    }

    /** A source tells the status of each of its threads that consumes under a name. It replaces one of its key. */
    public void addSource(Object key, Function<InboxName, List<ConsumerStatus>> source) {
        sources.put(key, source);
    }

    List<ConsumerStatus> statusesOfSources(InboxName name) {
        return sources.values().stream().flatMap(source -> source.apply(name).stream()).toList();
    }

    public boolean isLongAgo(Instant start) {
        return start.plus(slowAfter).isBefore(Instant.now());
    }

    public Duration slowAfter() {
        return slowAfter;
    }

    /** For tests. */
    public void slowAfter(Duration time) {
        slowAfter = time;
    }
}
