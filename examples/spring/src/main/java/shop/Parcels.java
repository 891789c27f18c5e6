package shop;

import idem.Idem;
import idem.Inbox;
import idem.Message;
import idem.Unhandled;
import java.sql.SQLException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.context.annotation.Profile;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** Packs a parcel for each order, once, however often Kafka delivers the event. */
@Component
@Profile("!payments & !enrollment")
class Parcels {
    private static final String NAME = "warehouse";     // of the consumer group, and in the inbox

    private final JdbcTemplate db;
    private final Inbox inbox;

    Parcels(Idem idem, JdbcTemplate db) {
        this.db = db;
        inbox = idem.inbox(NAME, this::pack).eventType("order-placed");
    }

    @KafkaListener(id = NAME, topics = "shop.orders")
    public void handle(ConsumerRecord<byte[], byte[]> event) {
        try {
            inbox.handle(Message.from(event));
        } catch (Unhandled error) {
            // Only a restart reads a new password.  The shutdown waits for this thread.
            if (NestedExceptionUtils.getRootCause(error) instanceof SQLException sql && String.valueOf(sql.getSQLState()).startsWith("28")) {
                new Thread(() -> System.exit(1)).start();
            }
            throw error;
        }
    }

    @Scheduled(fixedDelay = 1000)
    public void handleRequeued() {
        inbox.handleRequeued();
    }

    private void pack(Message message) {
        db.update("INSERT INTO parcel (order_id) VALUES ((convert_from(?, 'UTF8')::jsonb ->> 'order')::uuid)", message.value());
    }
}
