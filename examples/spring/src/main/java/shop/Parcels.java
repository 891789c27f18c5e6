package shop;

import idem.Idempotent;
import java.util.UUID;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.stereotype.Component;

/** Packs a parcel for each order, once, however often Kafka delivers the event. */
@Component
@Profile("!payments & !enrollment")
class Parcels {
    record Placed(UUID order) { }

    private final JdbcTemplate db;

    Parcels(JdbcTemplate db) {
        this.db = db;
    }

    @Idempotent(value = "warehouse", types = "order-placed")
    @KafkaListener(topics = "shop.orders")
    void pack(Placed event) {
        db.update("INSERT INTO parcel (order_id) VALUES (?)", event.order());
    }
}
