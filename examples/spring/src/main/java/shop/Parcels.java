package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.support.TransactionTemplate;

/** Packs a parcel for each order, once, however often Kafka delivers the event. */
@Component
class Parcels {
    private static final Logger LOG = LoggerFactory.getLogger(Parcels.class);
    private static final String NAME = "warehouse";     // of the consumer group, and in the inbox
    /** SQLSTATEs of contention, the environment and the deployment: see docs/consumers.md. */
    private static final String NOT_THE_MESSAGE = "(40001|40P01|55P03|08|53|58|57P|25006|42|28|3D|3F|55000|XX).*";
    private static final String REFUSED_LOGIN = "(28|3D|42501|08004).*";

    private record Message(String topic, int partition, long offset, byte[] id, byte[] key, byte[] value, byte[][] headers) {}

    /** What a transaction has met.  If its session is lost, Spring throws the rollback's error in place of the effect's. */
    private static class Attempt {
        Message message;
        RuntimeException effectError;
    }

    private final JdbcTemplate db;
    private final TransactionTemplate transaction;

    Parcels(JdbcTemplate db, TransactionTemplate transaction) {
        this.db = db;
        this.transaction = transaction;
    }

    /** Spring delivers the event again after nack, or if this throws.  It keeps polling during the pause. */
    @KafkaListener(id = NAME, topics = "shop.orders")
    public void handle(ConsumerRecord<byte[], byte[]> event, Acknowledgment offset) {
        byte[][] headers = Stream.of(event.headers().toArray())
            .flatMap(header -> Stream.of(header.key().getBytes(UTF_8), header.value())).toArray(byte[][]::new);
        var attempt = new Attempt();
        attempt.message = new Message(event.topic(), event.partition(), event.offset(), header(headers, "ce_id"),
            event.key(), event.value(), headers);
        try {
            transaction.executeWithoutResult(status -> apply(attempt, false));
        } catch (RuntimeException error) {
            Long pause = fail(attempt, error);
            if (pause != null) {
                offset.nack(Duration.ofMillis(pause));
                return;
            }
        }
        offset.acknowledge();
    }

    @Scheduled(fixedDelay = 1000)
    public void handleRequeued() {
        while (true) {
            var attempt = new Attempt();
            try {
                transaction.executeWithoutResult(status -> db.query("SELECT * FROM inbox_take(?)", row -> {
                    attempt.message = new Message(row.getString(1), row.getInt(2), row.getLong(3), row.getBytes(4),
                        row.getBytes(5), row.getBytes(6), (byte[][]) row.getArray(7).getArray());
                    apply(attempt, true);
                }, NAME));
            } catch (RuntimeException error) {
                fail(attempt, error);
            }
            if (attempt.message == null) {
                return;
            }
        }
    }

    private void pack(Message message) {
        db.update("INSERT INTO parcel (order_id) VALUES ((convert_from(?, 'UTF8')::jsonb ->> 'order')::uuid)", message.value);
    }

    private void apply(Attempt attempt, boolean requeued) {
        Message message = attempt.message;
        byte[] type = header(message.headers, "ce_type");
        if (type == null || type.length == 0) {
            throw new IllegalArgumentException("no ce_type header");
        }
        boolean ours = "order-placed".equals(new String(type, UTF_8));      // a topic can have events of several types
        if (requeued && !ours) {
            throw new IllegalArgumentException("the letter has another ce_type");
        }
        if (ours && db.queryForObject("SELECT inbox_apply(?, ?::bytea)", Boolean.class, NAME, message.id)) {
            try {
                pack(message);
                db.execute("SELECT");       // fails if the effect caught a database error: COMMIT would roll back silently
            } catch (RuntimeException error) {
                attempt.effectError = error;
                throw error;
            }
        }
    }

    /** Counts a fault of the message, and throws any other.  Returns milliseconds until the next try; null: it is dead. */
    private Long fail(Attempt attempt, RuntimeException thrown) {
        Message m = attempt.message;
        RuntimeException error = attempt.effectError == null ? thrown : attempt.effectError;
        String state = stateOf(error);
        int attempts = m == null ? 0 : maxAttempts(error, state, error != thrown);
        if (attempts == 0) {
            LOG.warn("{}: {}", m == null ? "requeued letters" : where(m), state);
            if (error instanceof CannotCreateTransactionException && state.matches(REFUSED_LOGIN)) {
                new Thread(() -> System.exit(1)).start();       // the shutdown waits for this thread
            }
            throw error;
        }
        Long pause = db.queryForObject(
            "SELECT (1000 * extract(epoch FROM retry_after))::bigint FROM inbox_fail(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", Long.class,
            NAME, m.topic, m.partition, m.offset, error.toString().replace("\0", ""), m.id, m.key, m.value, m.headers, attempts);
        LOG.warn("{}: {}; {}", where(m), state, pause == null ? "dead letter" : "trying again");
        return pause;
    }

    /** How many such failures make a dead letter; 0: this one does not count. */
    private static int maxAttempts(RuntimeException error, String state, boolean lostInEffect) {
        if (lostInEffect) {
            return state.startsWith("57P") ? 0 : 20;
        }
        if (error instanceof TransactionException || state.matches(NOT_THE_MESSAGE)) {
            return 0;
        }
        if (state.equals("57014")) {        // a statement timeout may be a migration's fault
            return 20;
        }
        return error instanceof IllegalArgumentException || state.matches("22.*|ID006") ? 1 : 5;
    }

    /** The SQLSTATE, however deeply an ORM has wrapped it; or else the name of the exception. */
    private static String stateOf(Throwable error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof SQLException sql && sql.getSQLState() != null) {
                return sql.getSQLState();
            }
        }
        return error.getClass().getSimpleName();
    }

    private static String where(Message m) {
        String id = m.id == null ? "" : URLEncoder.encode(new String(m.id, 0, Math.min(m.id.length, 80), UTF_8), UTF_8);
        return "event '%s' from %s/%d/%d".formatted(id, m.topic, m.partition, m.offset);
    }

    private static byte[] header(byte[][] headers, String name) {
        for (int i = headers.length - 2; i >= 0; i -= 2) {
            if (Arrays.equals(headers[i], name.getBytes(UTF_8))) {
                return headers[i + 1];
            }
        }
        return null;
    }
}
