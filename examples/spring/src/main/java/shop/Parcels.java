package shop;

import idem.Idem;
import idem.Inbox;
import idem.Message;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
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
        inbox.consume(event);
    }

    private void pack(Message message) {
        db.update("INSERT INTO parcel (order_id) VALUES ((convert_from(?, 'UTF8')::jsonb ->> 'order')::uuid)", message.value());
    }
}
