package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.SQLException;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetCommitCallback;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.record.TimestampType;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** Tests of InboxConsumer's position. Their clients fetch the first partition from a log that outlives them. */
abstract class PositionCase extends OwnConsumerCase {
    static final long TIMESTAMP = 1_700_000_000_000L;

    /** A new file for that table changes inbox_server(), as a failover does. */
    static final String CHANGE_SERVER = "CLUSTER idem.inbox_position USING inbox_position_pkey";

    final NavigableMap<Long, String> log = new ConcurrentSkipListMap<>();
    /** While an effect's value is in here, it waits. */
    final Set<String> heldUp = ConcurrentHashMap.newKeySet();
    final Set<String> begun = ConcurrentHashMap.newKeySet();
    volatile long oldest;
    volatile long end;
    volatile long openTransaction = Long.MAX_VALUE;     // its first offset
    volatile boolean areCommitsFailing;
    volatile boolean mayOpenClient = true;

    class Reader extends Client {
        @Override
        public ConsumerRecords<byte[], byte[]> poll(Duration timeout) {
            ConsumerRecords<byte[], byte[]> scripted = super.poll(timeout);
            if (!scripted.isEmpty() || !assignment().contains(FIRST) || paused().contains(FIRST)) {
                return scripted;
            }
            long from = position(FIRST);
            long to = end;
            if (from < oldest || from > to) {
                throw new OffsetOutOfRangeException(Map.of(FIRST, from));
            }
            seek(FIRST, to);
            List<ConsumerRecord<byte[], byte[]>> records = log.subMap(from, to).entrySet().stream()
                .map(entry -> recordOf(entry.getKey(), entry.getValue())).toList();
            return recordsOf(records);
        }

        @Override
        public Map<TopicPartition, Long> beginningOffsets(Collection<TopicPartition> partitions, Duration timeout) {
            return Map.of(FIRST, oldest, SECOND, 0L);
        }

        @Override
        public Map<TopicPartition, Long> endOffsets(Collection<TopicPartition> partitions, Duration timeout) {
            return Map.of(FIRST, Math.min(end, openTransaction), SECOND, 0L);
        }

        @Override
        public Map<TopicPartition, OffsetAndMetadata> committed(Set<TopicPartition> partitions, Duration timeout) {
            Map<TopicPartition, OffsetAndMetadata> found = new HashMap<>();
            offsets.forEach((n, offset) -> found.put(new TopicPartition("paid", n), new OffsetAndMetadata(offset)));
            return found;
        }

        @Override
        public void commitSync(Map<TopicPartition, OffsetAndMetadata> given, Duration timeout) {
            if (areCommitsFailing) {
                throw new TimeoutException();
            }
            super.commitSync(given, timeout);
        }

        @Override
        public void commitAsync(Map<TopicPartition, OffsetAndMetadata> given, OffsetCommitCallback callback) {
            if (areCommitsFailing) {
                callback.onComplete(given, new TimeoutException());
            } else {
                super.commitAsync(given, callback);
            }
        }
    }

    @BeforeEach
    void showPositions() {
        asOwner("GRANT SELECT, UPDATE ON idem.inbox_position TO " + TestDatabase.NAME);
    }

    @AfterEach
    void releaseAll() {
        heldUp.clear();
        mayOpenClient = true;
    }

    @Override
    Client newClient() {
        await(() -> mayOpenClient);
        return new Reader();
    }

    /** Each value is also its record's key and id. */
    void append(String... values) {
        long next = end;
        for (String value : values) {
            log.put(next++, value);
        }
        end = next;
    }

    void deleteRecordsBefore(long offset) {
        oldest = offset;
        log.headMap(offset).clear();
    }

    /** Its rows are numbered in the order of their effects. A value that begins with "emits" or "fails" does so. */
    Inbox wallet(Idem database) {
        return database.inbox("wallet", message -> {
            String value = text(message.value());
            begun.add(value);
            await(() -> !heldUp.contains(value));
            if (value.startsWith("emits")) {
                database.emit("invoices", value, "issued", BODY);
            } else if (value.startsWith("fails")) {
                throw new IllegalArgumentException();
            }
            write(value, "%03d".formatted(count("effect")));
        });
    }

    /** Runs a consumer until it has committed the whole log. */
    void consumeAllAndStop() {
        consume(wallet(own), 1, 10);
        await(() -> !log.isEmpty() && applied().contains(log.lastEntry().getValue()));
        loops.getLast().stop().join();
        assertEquals(end, offsets.get(0));
    }

    /** Has the database forget all from that offset on, and come back as another server. */
    void loseCommitsFrom(long offset) {
        String lost = "ARRAY['" + String.join("', '", log.tailMap(offset).values()) + "']";
        asOwner("""
            LOCK idem.inbox_position;
            DELETE FROM effect WHERE callback = ANY (%1$s);
            DELETE FROM idem.inbox WHERE event_id IN (SELECT idem.valid_inbox_id(id::bytea) FROM unnest(%1$s) AS id);
            DELETE FROM idem.outbox;
            UPDATE idem.inbox_position SET next_offset = %2$d, last_offset = NULL, last_record = NULL
            WHERE kafka_partition = 0;
            """.formatted(lost, offset) + CHANGE_SERVER);
    }

    static void asOwner(String script) {
        try {
            CallCase.asOwner(script);
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }

    static List<String> applied() {
        return jdbc.queryForList("SELECT callback FROM effect ORDER BY ref", String.class);
    }

    /** Waits until the group is at the end of the log. */
    void assertAppliedInTheEnd(String... values) {
        await(() -> applied().contains(values[values.length - 1]));
        await(() -> offsets.getOrDefault(0, -1L) == end);
        assertEquals(List.of(values), applied());
    }

    /** Each error of an open dead letter begins with one of these, in the order of their offsets. */
    static void assertLetters(String... beginnings) {
        List<String> errors = jdbc.queryForList(
            "SELECT error FROM idem.dead_letter WHERE state = 'dead' ORDER BY kafka_offset", String.class);
        assertEquals(beginnings.length, errors.size(), errors::toString);
        for (int i = 0; i < beginnings.length; i++) {
            assertEquals(0, errors.get(i).indexOf(beginnings[i]), errors.get(i));
        }
    }

    /** The first partition's next offset, last offset and last record, or empty before its start. */
    static String storedPosition() {
        return String.join("", jdbc.queryForList("SELECT concat_ws(', ', next_offset, last_offset, "
            + "encode(last_record, 'escape')) FROM idem.inbox_position WHERE kafka_partition = 0", String.class));
    }

    private static ConsumerRecord<byte[], byte[]> recordOf(long offset, String value) {
        byte[] bytes = value.getBytes(UTF_8);
        return new ConsumerRecord<>("paid", 0, offset, TIMESTAMP, TimestampType.CREATE_TIME, 0, 0, bytes, bytes,
            event("paid", offset, value).headers(), Optional.empty());
    }

    @SuppressWarnings({"deprecation", "removal"})   // Kafka 3 has only this constructor
    private static ConsumerRecords<byte[], byte[]> recordsOf(List<ConsumerRecord<byte[], byte[]>> records) {
        return new ConsumerRecords<>(records.isEmpty() ? Map.of() : Map.of(FIRST, records));
    }
}
