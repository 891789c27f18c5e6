package idem.internal.consumer;

import idem.internal.transactions.Transaction;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;

/** The statements on the positions of one session's group. sql/parts/56_inbox_position.sql makes the decisions. */
final class PositionStatements {
    private static final String BEGIN = "SELECT inbox_server(), set_config('lock_timeout', '200ms', true)";
    private static final String START =
        "SELECT * FROM inbox_start(?::text, ?::text, ?::text, ?::integer, ?::bigint, ?::bigint, ?::bigint)";
    private static final String REPLACED = "SELECT inbox_replaced(?::text, ?::text, ?::text, ?::integer)";
    private static final String ADVANCE = """
        SELECT inbox_advance(?::text, ?::text, topic, kafka_partition, ?::text, next_offset, last_offset, last_record)
        FROM unnest(?::text[], ?::integer[], ?::bigint[], ?::bigint[], ?::bytea[])
            AS moved (topic, kafka_partition, next_offset, last_offset, last_record)""";

    private final String consumer;
    private final String group;
    private final String server;

    PositionStatements(Session session) {
        consumer = session.plan().name().consumer();
        group = session.plan().group();
        server = session.server();
    }

    /** Comes first in each transaction. It bounds the waits for locks, and returns the server's mark. */
    static String begin(Transaction transaction) {
        return transaction.queryOne(BEGIN, (row, _) -> row.getString(1));
    }

    /** The group's offset is null if it has none. */
    Start start(Transaction transaction, TopicPartition partition, Long groupOffset, long oldest, long end) {
        return transaction.queryOne(START, (row, _) -> {
            var position = new Position(row.getLong("next_offset"), row.getObject("last_offset", Long.class),
                row.getBytes("last_record"));
            return new Start(position, row.getLong("redo_until"));
        }, consumer, group, partition.topic(), partition.partition(), groupOffset, oldest, end);
    }

    void noteReplaced(Transaction transaction, TopicPartition partition) {
        transaction.query(REPLACED, (_, n) -> n, consumer, group, partition.topic(), partition.partition());
    }

    /** On another server than the session's, this notes how far the effects have to be redone. */
    void advance(Transaction transaction, Map<TopicPartition, Position> moved) {
        List<TopicPartition> partitions = List.copyOf(moved.keySet());
        List<Position> positions = partitions.stream().map(moved::get).toList();
        transaction.query(ADVANCE, (_, n) -> n, consumer, group, server,
            partitions.stream().map(TopicPartition::topic).toArray(String[]::new),
            partitions.stream().map(TopicPartition::partition).toArray(Integer[]::new),
            positions.stream().map(Position::nextOffset).toArray(Long[]::new),
            positions.stream().map(Position::lastOffset).toArray(Long[]::new),
            positions.stream().map(Position::lastRecord).toArray(byte[][]::new));
    }
}
