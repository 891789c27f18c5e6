package shop;

import idem.Idem;
import idem.Inbox;
import idem.InboxConsumer;
import idem.Message;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.ConsumerFactory;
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

    @Bean
    @ConditionalOnBooleanProperty(name = "spring.kafka.listener.auto-startup", matchIfMissing = true)
    InboxConsumer warehouse(ConsumerFactory<?, ?> kafka) {
        return InboxConsumer.of(inbox, kafka, "shop.orders").group(NAME);
    }

    private void pack(Message message) {
        db.update("INSERT INTO parcel (order_id) VALUES ((convert_from(?, 'UTF8')::jsonb ->> 'order')::uuid)", message.value());
    }
}
