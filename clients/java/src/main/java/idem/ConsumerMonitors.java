package idem;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Function;

/** The monitors of one database. There is one for each name, since a listener may make an inbox for each record. */
final class ConsumerMonitors {
    private final Map<InboxName, ConsumerMonitor> byName = new ConcurrentHashMap<>();
    private volatile Function<InboxName, List<ConsumerStatus>> listeners = name -> List.of();
    private volatile BiConsumer<InboxName, ConsumerMonitor> publisher = (name, monitor) -> { };
    private volatile Duration slowAfter = Duration.ofMinutes(1);

    ConsumerMonitor of(InboxName name) {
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
    void publishWith(BiConsumer<InboxName, ConsumerMonitor> value) {
        publisher = value;
        byName.forEach(value);
    }

    void askListenersWith(Function<InboxName, List<ConsumerStatus>> value) {
        listeners = value;
    }

    List<ConsumerStatus> statusesOfListeners(InboxName name) {
        return listeners.apply(name);
    }

    boolean isLongAgo(Instant start) {
        return start.plus(slowAfter).isBefore(Instant.now());
    }

    Duration slowAfter() {
        return slowAfter;
    }

    /** For tests. */
    void slowAfter(Duration time) {
        slowAfter = time;
    }
}
