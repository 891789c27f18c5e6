package idem.internal.consumer;

import java.time.Duration;
import java.time.Instant;
import java.util.stream.Stream;
import org.apache.kafka.common.Metric;

/** Whether a consumer is in its group. It keeps its partitions while the brokers are away, so only metrics tell. */
final class Heartbeats {
    private static final Duration SESSION_TIMEOUT = Duration.ofSeconds(45);     // Kafka's default

    private long count;
    private Instant last = Instant.now();

    synchronized boolean showMembership(Stream<? extends Metric> metrics) {
        long now = metrics.filter(metric -> "heartbeat-total".equals(metric.metricName().name()))
            .mapToLong(metric -> ((Number) metric.metricValue()).longValue()).sum();
        if (now > count) {
            count = now;
            last = Instant.now();
        }
        return now == 0 || last.plus(SESSION_TIMEOUT).isAfter(Instant.now());
    }

    /** When the last one was noticed. */
    synchronized Instant last() {
        return last;
    }
}
