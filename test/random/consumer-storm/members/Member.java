package storm;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Inbox;
import idem.InboxConsumer;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/**
 * A listener, or as spring-own an InboxConsumer, with the settings of the listings. Its arguments are its name, the
 * brokers and the batch size.
 */
@EnableAutoConfiguration
@EnableScheduling
public class Member {
    public static void main(String[] arguments) {
        System.setProperty("client", arguments[0]);
        String listener = "1".equals(arguments[2]) ? "single" : "batch";
        String profile = "spring-own".equals(arguments[0]) ? "own" : listener;
        SpringApplication.run(Member.class, "--spring.kafka.bootstrap-servers=" + arguments[1],
            "--batch=" + arguments[2], "--spring.profiles.active=" + profile);
    }

    @Bean
    Inbox inbox(Idem idem, JdbcTemplate db) {
        String client = System.getProperty("client");
        Inbox inbox = idem.inbox(client, message ->
            db.update("CALL apply_event(?, ?)", client, new String(message.value(), UTF_8)));
        return System.getenv("IDEM_STORM_UNORDERED") == null ? inbox : inbox.ordered(false);
    }

    @Bean
    @Profile("own")
    InboxConsumer own(Inbox inbox, ConsumerFactory<?, ?> kafka, @Value("${batch}") int batchSize) {
        return InboxConsumer.of(inbox, kafka, "events").concurrency(3).batchSize(batchSize);
    }

    @Bean
    @Profile("single")
    Single single(Inbox inbox) {
        return new Single(inbox);
    }

    @Bean
    @Profile("batch")
    Batch batch(Inbox inbox) {
        return new Batch(inbox);
    }

    @Bean
    @Profile("!own")
    Letters letters(Inbox inbox) {
        return new Letters(inbox);
    }

    record Letters(Inbox inbox) {
        @Scheduled(fixedDelay = 1000)
        void retry() {
            inbox.handleRequeued();
        }
    }

    record Single(Inbox inbox) {
        @KafkaListener(id = "${client}", topics = "events")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    record Batch(Inbox inbox) {
        @KafkaListener(id = "${client}", topics = "events", batch = "true", properties = "max.poll.records=${batch}")
        void listen(List<ConsumerRecord<byte[], byte[]>> records) {
            inbox.consume(records);
        }
    }
}
