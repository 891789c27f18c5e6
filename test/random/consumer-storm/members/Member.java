package storm;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Idempotent;
import idem.Inbox;
import idem.InboxConsumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;

/**
 * An annotated listener, or as spring-own an InboxConsumer that is a bean. Its arguments are its name, the brokers and
 * the batch size.
 */
@EnableAutoConfiguration
public class Member {
    private static final boolean IS_ORDERED = System.getenv("IDEM_STORM_UNORDERED") == null;

    public static void main(String[] arguments) {
        SpringApplication.run(Member.class, "--spring.kafka.bootstrap-servers=" + arguments[1],
            "--batch=" + arguments[2], "--spring.profiles.active=" + arguments[0]);
    }

    @Bean
    @Profile("spring-own")
    InboxConsumer own(Idem idem, JdbcTemplate db, ConsumerFactory<?, ?> kafka, @Value("${batch}") int batchSize) {
        Inbox inbox = idem.inbox("spring-own", message ->
            db.update("CALL apply_event('spring-own', ?)", new String(message.value(), UTF_8)));
        return InboxConsumer.of(inbox.ordered(IS_ORDERED), kafka, "events").concurrency(3).batchSize(batchSize);
    }

    /** An annotation's options are constants, so each combination has a class. */
    @Bean
    @Profile("spring")
    Object listener(JdbcTemplate db, @Value("${batch}") int batchSize) {
        if (batchSize == 1) {
            return IS_ORDERED ? new Single(db) : new UnorderedSingle(db);
        }
        return IS_ORDERED ? new Batch(db) : new UnorderedBatch(db);
    }

    private static void apply(JdbcTemplate db, ConsumerRecord<String, String> record) {
        db.update("CALL apply_event('spring', ?)", record.value());
    }

    record Single(JdbcTemplate db) {
        @Idempotent("spring")
        @KafkaListener(topics = "events")
        void listen(ConsumerRecord<String, String> record) {
            apply(db, record);
        }
    }

    record Batch(JdbcTemplate db) {
        @Idempotent(value = "spring", batchSize = 10)
        @KafkaListener(topics = "events")
        void listen(ConsumerRecord<String, String> record) {
            apply(db, record);
        }
    }

    record UnorderedSingle(JdbcTemplate db) {
        @Idempotent(value = "spring", ordered = false)
        @KafkaListener(topics = "events")
        void listen(ConsumerRecord<String, String> record) {
            apply(db, record);
        }
    }

    record UnorderedBatch(JdbcTemplate db) {
        @Idempotent(value = "spring", ordered = false, batchSize = 10)
        @KafkaListener(topics = "events")
        void listen(ConsumerRecord<String, String> record) {
            apply(db, record);
        }
    }
}
