package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/**
 * A member of a group, for test/t/inbox/consumers.pl, with a container factory of its own. Its arguments are the kind
 * of listener (spring, spring-auto-commit or spring-retryable), the brokers, the topic and the batch size.
 */
@EnableKafka
@EnableScheduling
@EnableAutoConfiguration
public class Listener {
    public static void main(String[] arguments) {
        System.setProperty("kind", arguments[0]);
        System.setProperty("brokers", arguments[1]);
        System.setProperty("topic", arguments[2]);
        System.setProperty("batch", arguments[3]);
        String profile = "1".equals(arguments[3]) ? "single" : "batch";
        SpringApplication.run(Listener.class, "--spring.kafka.bootstrap-servers=" + arguments[1],
            "--spring.profiles.active=" + (arguments[0].endsWith("retryable") ? "retryable" : profile));
    }

    @Bean
    Inbox inbox(Idem idem, JdbcTemplate db) {
        return idem.inbox("wallet", message ->
            db.update("INSERT INTO credit (n) VALUES (?)", Integer.valueOf(new String(message.value(), UTF_8))));
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(Map.of(
            "bootstrap.servers", System.getProperty("brokers"),
            "session.timeout.ms", "6000", "heartbeat.interval.ms", "500", "max.poll.interval.ms", "10000",
            "max.poll.records", System.getProperty("batch"),
            "enable.auto.commit", System.getProperty("kind").endsWith("auto-commit"),
            "key.deserializer", ByteArrayDeserializer.class, "value.deserializer", ByteArrayDeserializer.class)));
        return factory;
    }

    @Bean
    KafkaTemplate<Object, Object> kafkaTemplate() {
        return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of(
            "bootstrap.servers", System.getProperty("brokers"),
            "key.serializer", ByteArraySerializer.class, "value.serializer", ByteArraySerializer.class)));
    }

    @Bean
    TaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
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
    @Profile("retryable")
    Retryable retryable(Inbox inbox) {
        return new Retryable(inbox);
    }

    @Bean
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
        @KafkaListener(id = "${topic}", topics = "${topic}")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    record Batch(Inbox inbox) {
        @KafkaListener(id = "${topic}", topics = "${topic}", batch = "true")
        void listen(List<ConsumerRecord<byte[], byte[]>> records) {
            inbox.consume(records);
        }
    }

    record Retryable(Inbox inbox) {
        @RetryableTopic(attempts = "1", numPartitions = "1", replicationFactor = "1")
        @KafkaListener(id = "${topic}", topics = "${topic}")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }
}
