package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.support.TransactionTemplate;

/** Packs a parcel for each order, once, however often Kafka delivers the event. */
@Component
class Parcels {
    private static final Logger LOG = LoggerFactory.getLogger(Parcels.class);
    private static final String NAME = "warehouse";     // of the consumer group, and in the inbox
    /** SQLSTATEs of contention, the environment and the deployment: see docs/consumers.md. */
    private static final String NOT_THE_MESSAGE = "(40001|40P01|55P03|08|53|58|57P|25006|42|28|3D|3F|55000|XX).*";

    private record Message(String topic, int partition, long offset, byte[] id, byte[] key, byte[] value, byte[][] headers) {}

    private final JdbcTemplate db;
    private final TransactionTemplate transaction;

    Parcels(JdbcTemplate db, TransactionTemplate transaction) {
        this.db = db;
        this.transaction = transaction;
    }

    /** Spring commits the offset when this returns, and delivers the event again if it throws. */
    @KafkaListener(id = NAME, topics = "shop.orders")
    public void handle(ConsumerRecord<byte[], byte[]> event) throws InterruptedException {
        byte[][] headers = Stream.of(event.headers().toArray())
            .flatMap(header -> Stream.of(header.key().getBytes(UTF_8), header.value())).toArray(byte[][]::new);
        var message = new Message(event.topic(), event.partition(), event.offset(), header(headers, "ce_id"),
            event.key(), event.value(), headers);
        while (true) {
            try {
                transaction.executeWithoutResult(status -> pack(message, false));
                return;
            } catch (RuntimeException error) {
                Long pause = fail(message, error);
                if (pause == null) {
                    return;
                }
                Thread.sleep(pause);
            }
        }
    }

    @Scheduled(fixedDelay = 1000)
    public void handleRequeued() {
        var letter = new AtomicReference<Message>();
        do {
            try {
                transaction.executeWithoutResult(status -> db.query("SELECT * FROM inbox_take(?)", row -> {
                    letter.set(new Message(row.getString(1), row.getInt(2), row.getLong(3), row.getBytes(4),
                        row.getBytes(5), row.getBytes(6), (byte[][]) row.getArray(7).getArray()));
                    pack(letter.get(), true);
                }, NAME));
            } catch (RuntimeException error) {
                fail(letter.get(), error);
            }
        } while (letter.getAndSet(null) != null);
    }

    private void pack(Message message, boolean requeued) {
        byte[] type = header(message.headers, "ce_type");
        if (type == null || type.length == 0) {
            throw new IllegalArgumentException("no ce_type header");
        }
        boolean ours = "order-placed".equals(new String(type, UTF_8));      // a topic can have events of several types
        if (requeued && !ours) {
            throw new IllegalArgumentException("the letter has another ce_type");
        }
        if (ours && db.queryForObject("SELECT inbox_apply(?, ?::bytea)", Boolean.class, NAME, message.id)) {
            db.update("INSERT INTO parcel (order_id) VALUES ((convert_from(?, 'UTF8')::jsonb ->> 'order')::uuid)", message.value);
        }
    }

    /** Counts a fault of the message, and throws any other.  Returns milliseconds until the next try; null: it is dead. */
    private Long fail(Message m, RuntimeException error) {
        String state = error.getCause() instanceof SQLException cause ? cause.getSQLState() : error.getClass().getSimpleName();
        if (m == null || error instanceof TransactionException || state == null || state.matches(NOT_THE_MESSAGE)) {
            LOG.warn("{}: {}", m == null ? "requeued letters" : where(m), state);
            throw error;
        }
        int attempts = error instanceof IllegalArgumentException || state.matches("22.*|ID006") ? 1 : 5;
        Long pause = db.queryForObject(
            "SELECT (1000 * extract(epoch FROM retry_after))::bigint FROM inbox_fail(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", Long.class,
            NAME, m.topic, m.partition, m.offset, error.toString().replace("\0", ""), m.id, m.key, m.value, m.headers, attempts);
        LOG.warn("{}: {}; {}", where(m), state, pause == null ? "dead letter" : "trying again");
        return pause;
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
