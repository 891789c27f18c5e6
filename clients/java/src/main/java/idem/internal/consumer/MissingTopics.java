package idem.internal.consumer;

import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;

/** The topics that a consumer names and Kafka does not have. A subscription to them succeeds all the same. */
final class MissingTopics {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration BETWEEN_CHECKS = Duration.ofSeconds(5);
    private static final Duration TIMEOUT = Duration.ofSeconds(2);

    private final ConsumerPlan plan;
    private List<String> missing = List.of();
    private long nextCheck = System.nanoTime();
    private volatile Instant since = Instant.now();     // null while all are known to exist

    MissingTopics(ConsumerPlan plan) {
        this.plan = plan;
    }

    /** Any thread may ask. */
    Optional<Instant> since() {
        return Optional.ofNullable(since);
    }

    void checkIfDue(Consumer<?, ?> kafka, Collection<TopicPartition> assigned) {
        if (System.nanoTime() - nextCheck < 0) {
            return;
        }
        try {
            note(plan.topics().stream().filter(topic -> !exists(topic, kafka, assigned)).toList());
        } catch (TimeoutException error) {
            LOG.debug(plan.name().consumer() + " could not check its topics; trying again", error);
        }
        nextCheck = System.nanoTime() + BETWEEN_CHECKS.toNanos();
    }

    /** The request is the one that the subscription makes anyway, so it creates no topic that this would not. */
    private static boolean exists(String topic, Consumer<?, ?> kafka, Collection<TopicPartition> assigned) {
        return assigned.stream().anyMatch(partition -> partition.topic().equals(topic))
            || !kafka.partitionsFor(topic, TIMEOUT).isEmpty();
    }

    private void note(List<String> found) {
        for (String topic : found) {
            if (!missing.contains(topic)) {
                LOG.warn(plan.name().consumer() + ": the topic '" + topic + "' does not exist; waiting for it");
            }
        }
        missing = found;
        if (missing.isEmpty()) {
            since = null;
        } else if (since == null) {
            since = Instant.now();
        }
    }
}
