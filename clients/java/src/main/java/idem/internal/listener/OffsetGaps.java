package idem.internal.listener;

import idem.internal.common.Fault;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Logs the records that Kafka deleted before one consumer had read them. Compaction and transactions leave gaps too,
 * so a gap counts only if it lies before the beginning of the partition.
 */
final class OffsetGaps {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration TIMEOUT = Duration.ofSeconds(2);

    /** A request for the beginning waits behind the open fetch, so it is too slow for each poll. */
    private static final Duration BETWEEN_CHECKS = Duration.ofSeconds(5);

    private record Gap(TopicPartition partition, long expected, long found) { }

    private final Map<TopicPartition, Long> nextOffsets = new HashMap<>();
    private final Set<TopicPartition> inThisPoll = new HashSet<>();
    private final List<Gap> unchecked = new ArrayList<>();
    private boolean hasLookupFailed;    // in this poll, whose other partitions would each wait as long
    private long nextCheck = System.nanoTime();

    /** Call it before the record's offset is committed. */
    void note(ConsumerRecord<?, ?> record, Consumer<?, ?> consumer) {
        var partition = new TopicPartition(record.topic(), record.partition());
        long next = nextOffsets.getOrDefault(partition, 0L);
        nextOffsets.put(partition, record.offset() + 1);
        if (inThisPoll.add(partition) && record.offset() > next) {      // a position is only reset between polls
            noteJump(partition, next, record.offset(), consumer);
        }
    }

    private void noteJump(TopicPartition partition, long next, long found, Consumer<?, ?> consumer) {
        if (hasLookupFailed) {
            return;
        }
        try {
            // Another member may have read on meanwhile. A new group has no offset, and has missed nothing.
            OffsetAndMetadata committed = consumer.committed(Set.of(partition), TIMEOUT).get(partition);
            if (committed != null && committed.offset() < found) {
                unchecked.add(new Gap(partition, Math.max(next, committed.offset()), found));
            }
        } catch (RuntimeException error) {
            LOG.warn("could not check " + partition + " for deleted records: " + Fault.nameOf(error));
            hasLookupFailed = true;
        }
    }

    void endPoll(Consumer<?, ?> consumer) {
        inThisPoll.clear();
        hasLookupFailed = false;
        if (unchecked.isEmpty() || System.nanoTime() - nextCheck < 0) {
            return;
        }
        List<TopicPartition> partitions = unchecked.stream().map(Gap::partition).distinct().toList();
        try {
            Map<TopicPartition, Long> beginnings = consumer.beginningOffsets(partitions, TIMEOUT);
            unchecked.forEach(gap -> report(gap, beginnings.get(gap.partition())));
        } catch (RuntimeException error) {
            LOG.warn("could not check whether Kafka has deleted unread records in " + unchecked + ": "
                + Fault.nameOf(error));
        }
        unchecked.clear();
        nextCheck = System.nanoTime() + BETWEEN_CHECKS.toNanos();
    }

    private static void report(Gap gap, long beginning) {
        long last = Math.min(beginning, gap.found()) - 1;
        String line = "Kafka no longer has offsets %d to %d of %s/%d, which this group had not read; going on at %d"
            .formatted(gap.expected(), last, gap.partition().topic(), gap.partition().partition(), gap.found());
        if (last > gap.expected()) {
            LOG.error(line + "; have those events sent again");
        } else if (last == gap.expected()) {
            LOG.warn(line + "; unless that was a transaction's marker, have the event sent again");
        }
    }
}
