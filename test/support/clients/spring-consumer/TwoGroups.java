package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Inbox;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** The listeners of test/t/relay/changing_kafka.pl. Each writes to the table that is named like its group. */
@EnableAutoConfiguration
@EnableScheduling
public class TwoGroups {
    private final Inbox careful;
    private final Inbox control;

    TwoGroups(Idem idem, JdbcTemplate db) {
        careful = inbox(idem, db, "careful");
        control = inbox(idem, db, "control");
    }

    public static void main(String[] arguments) {
        SpringApplication.run(TwoGroups.class, arguments);
    }

    private static Inbox inbox(Idem idem, JdbcTemplate db, String name) {
        return idem.inbox(name, message -> db.update("INSERT INTO " + name + " VALUES (?, ?::integer)",
            new String(message.key(), UTF_8), new String(message.value(), UTF_8))).maxAttempts(1);
    }

    @KafkaListener(id = "careful", topics = "shop.orders")
    void handle(ConsumerRecord<byte[], byte[]> record) {
        careful.consume(record);
    }

    @KafkaListener(id = "control", topics = "shop.orders", autoStartup = "${control}")
    void handleAsControl(ConsumerRecord<byte[], byte[]> record) {
        control.consume(record);
    }

    @Scheduled(fixedDelay = 200)
    void retryDeadLetters() {
        careful.handleRequeued();
        control.handleRequeued();
    }
}
