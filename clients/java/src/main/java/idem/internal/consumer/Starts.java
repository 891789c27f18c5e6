package idem.internal.consumer;

import idem.internal.common.Fault;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;

/**
 * The partitions that a member has, and may not read yet. For each, the poll thread asks Kafka for its offsets, and
 * then an {@link Errand} asks the database where it goes on.
 */
final class Starts {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration KAFKA_TIMEOUT = Duration.ofSeconds(2);
    private static final Duration BETWEEN_TRIES = Duration.ofSeconds(5);

    /** Gets each partition that may be read. The client is at the right offset by then, and still paused. */
    interface Reader {
        /** The group's offset is null if it has none. */
        void read(TopicPartition partition, Start start, OffsetAndMetadata ofGroup);
    }

    /** The time is of System.nanoTime. */
    private record Waiting(StartReason reason, long due) { }

    /** What Kafka has said. The group's offset is null if it has none. */
    private record Offsets(OffsetAndMetadata ofGroup, long oldest, long end) { }

    private final Session session;
    private final String consumer;
    private final Consumer<?, ?> kafka;
    private final Reader reader;
    private final PositionStatements statements;
    private final Map<TopicPartition, Waiting> waiting = new HashMap<>();
    private final Map<TopicPartition, Errand<?>> errands = new HashMap<>();

    Starts(Session session, Consumer<?, ?> kafka, Reader reader) {
        this.session = session;
        this.kafka = kafka;
        this.reader = reader;
        consumer = session.plan().name().consumer();
        statements = new PositionStatements(session);
    }

    /** Has the client fetch nothing of a partition. Without any position, it would throw in each poll. */
    static void park(Consumer<?, ?> kafka, TopicPartition partition) {
        kafka.pause(Set.of(partition));
        kafka.seek(partition, 0);
    }

    void add(TopicPartition partition, StartReason reason) {
        park(kafka, partition);
        waiting.put(partition, new Waiting(reason, System.nanoTime()));
    }

    boolean hasErrands() {
        return !errands.isEmpty();
    }

    /** Returns their errands, which the caller has to end. */
    List<Errand<?>> remove(Collection<TopicPartition> partitions) {
        waiting.keySet().removeAll(partitions);
        return partitions.stream().<Errand<?>>map(errands::remove).filter(Objects::nonNull).toList();
    }

    void proceed() {
        for (TopicPartition partition : List.copyOf(errands.keySet())) {
            if (errands.get(partition).isDone()) {
                errands.remove(partition).runSequel();
            }
        }
        List<TopicPartition> due =
            waiting.keySet().stream().filter(one -> System.nanoTime() - waiting.get(one).due() >= 0).toList();
        if (!due.isEmpty()) {
            lookUpSome(due);
        }
    }

    /** A lookup fails as a whole, so it asks one broker, and a partition without a leader holds up no other. */
    private void lookUpSome(List<TopicPartition> due) {
        List<TopicPartition> chosen = due;
        try {
            chosen = withLeaderOfFirst(due);
            Map<TopicPartition, OffsetAndMetadata> ofGroup = kafka.committed(Set.copyOf(chosen), KAFKA_TIMEOUT);
            Map<TopicPartition, Long> oldest = kafka.beginningOffsets(chosen, KAFKA_TIMEOUT);
            Map<TopicPartition, Long> ends = kafka.endOffsets(chosen, KAFKA_TIMEOUT);
            for (TopicPartition partition : chosen) {
                var offsets = new Offsets(ofGroup.get(partition), oldest.get(partition), ends.get(partition));
                Errand<?> errand = errandFor(partition, waiting.remove(partition).reason(), offsets);
                errands.put(partition, errand);
                session.threads().start(errand);
            }
        } catch (TimeoutException error) {
            LOG.warn(consumer + " could not read the offsets of " + chosen + " from Kafka; trying again");
            chosen.forEach(partition -> tryLater(partition, waiting.get(partition).reason()));
        }
    }

    private List<TopicPartition> withLeaderOfFirst(List<TopicPartition> partitions) {
        Map<TopicPartition, Node> leaders = new HashMap<>();
        for (String topic : partitions.stream().map(TopicPartition::topic).distinct().toList()) {
            for (PartitionInfo info : kafka.partitionsFor(topic, KAFKA_TIMEOUT)) {
                leaders.put(new TopicPartition(topic, info.partition()), info.leader());
            }
        }
        Node ofFirst = leaders.get(partitions.getFirst());
        return partitions.stream().filter(partition -> Objects.equals(leaders.get(partition), ofFirst)).toList();
    }

    private Errand<?> errandFor(TopicPartition partition, StartReason reason, Offsets offsets) {
        String subject = consumer + "'s position in " + partition;
        if (reason == StartReason.REPLACED) {
            return new Errand<>(session, subject, transaction -> {
                statements.noteReplaced(transaction, partition);
                return offsets.oldest();
            }, oldest -> rewind(partition, oldest));
        }
        Long groupOffset = offsets.ofGroup() == null ? null : offsets.ofGroup().offset();
        // The client's end is before any open transaction, and an operator may have moved the group past that. So only
        // a fetch tells whether the group's offset is out of range.
        long end = groupOffset == null || reason == StartReason.OUT_OF_RANGE
            ? offsets.end() : Math.max(offsets.end(), groupOffset);
        return new Errand<>(session, subject,
            transaction -> statements.start(transaction, partition, groupOffset, offsets.oldest(), end),
            start -> seek(partition, start, offsets));
    }

    private void rewind(TopicPartition partition, long oldest) {
        try {
            kafka.commitSync(Map.of(partition, new OffsetAndMetadata(oldest)), KAFKA_TIMEOUT);
            LOG.warn(consumer + " reads " + partition + " again from offset " + oldest
                + ", because Kafka has lost records that it had read; see its dead letter");
            add(partition, StartReason.ASSIGNED);
        } catch (KafkaException error) {
            LOG.warn(consumer + " could not rewind " + partition + ": " + Fault.nameOf(error) + "; trying again");
            tryLater(partition, StartReason.REPLACED);
        }
    }

    private void seek(TopicPartition partition, Start start, Offsets offsets) {
        long next = start.position().nextOffset();
        Long last = start.position().lastOffset();
        OffsetAndMetadata ofGroup = offsets.ofGroup();
        if (last != null && last >= offsets.end()) {    // a fetch from the very end would wait, and not fail
            add(partition, StartReason.OUT_OF_RANGE);
            return;
        }
        if (ofGroup != null && ofGroup.offset() != next) {
            LOG.warn(("%s goes on in %s at offset %d, and not at its group's offset %d, because the database or Kafka "
                + "may have lost something").formatted(consumer, partition, next, ofGroup.offset()));
        }
        // Without the group's leader epoch, which can be older than a marker's, and would then pass for a truncation.
        kafka.seek(partition, last == null ? next : last);
        reader.read(partition, start, ofGroup);
    }

    private void tryLater(TopicPartition partition, StartReason reason) {
        waiting.put(partition, new Waiting(reason, System.nanoTime() + BETWEEN_TRIES.toNanos()));
    }
}
