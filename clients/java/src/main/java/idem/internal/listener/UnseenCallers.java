package idem.internal.listener;

import idem.ConsumerStatus.State;
import idem.internal.inbox.ConsumerMonitor;
import idem.internal.inbox.ConsumerMonitors;
import idem.internal.inbox.InboxName;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.util.ClassUtils;

/** Threads that call consume outside any known container. Nothing tells when they stop, so they count as working. */
final class UnseenCallers {
    private static final boolean HAS_SPRING_KAFKA =
        ClassUtils.isPresent("org.springframework.kafka.support.KafkaUtils", UnseenCallers.class.getClassLoader());

    private final AtomicBoolean hasWarned = new AtomicBoolean();

    private UnseenCallers() { }

    static void noteUse(InboxName name) {
        ConsumerMonitors.of(name.shared()).addSource(List.of(UnseenCallers.class, name),
            asked -> asked.equals(name) ? List.of(ConsumerMonitor.fromNow(State.WORKING)) : List.of());
        if (HAS_SPRING_KAFKA && KafkaUtils.getConsumerGroupId() != null) {
            name.shared().attached(UnseenCallers.class, UnseenCallers::new).warnOnce(name);
        }
    }

    private void warnOnce(InboxName name) {
        if (!hasWarned.getAndSet(true)) {
            LogFactory.getLog("idem").warn("idem does not know the container of '" + name.consumer()
                + "', so a stop is not fully guarded; "
                + "make it a bean, or create it with the application's container factory");
        }
    }
}
