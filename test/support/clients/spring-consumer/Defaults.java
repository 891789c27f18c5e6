package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Inbox;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;

/** The listeners of test/t/inbox/spring_defaults.pl. They have no option. */
@EnableKafka
@EnableAutoConfiguration
public class Defaults {
    private final JdbcTemplate db;
    private final Inbox inbox;

    Defaults(Idem idem, JdbcTemplate db) {
        this.db = db;
        inbox = idem.inbox("wallet", message ->
            db.update("INSERT INTO entry (topic, name) VALUES (?, ?)", message.topic(),
                new String(message.value(), UTF_8)));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Defaults.class, arguments);
    }

    /** A factory of the application's own, without an error handler. The other run has Spring Boot's. */
    @Bean
    @Profile("boot4")
    static ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory(
            @Value("${spring.kafka.bootstrap-servers}") String brokers) {
        var factory = new ConcurrentKafkaListenerContainerFactory<>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(Map.of("bootstrap.servers", brokers,
            "key.deserializer", ByteArrayDeserializer.class, "value.deserializer", ByteArrayDeserializer.class)));
        return factory;
    }

    @KafkaListener(id = "${spring.profiles.active}-single", topics = "${spring.profiles.active}-single")
    void single(ConsumerRecord<byte[], byte[]> record) {
        lookUpTenant(record);
        inbox.consume(record);
    }

    @KafkaListener(id = "${spring.profiles.active}-batch", topics = "${spring.profiles.active}-batch", batch = "true")
    void batch(List<ConsumerRecord<byte[], byte[]>> records) {
        records.forEach(this::lookUpTenant);
        inbox.consume(records);
    }

    private void lookUpTenant(ConsumerRecord<byte[], byte[]> record) {
        String name = new String(record.value(), UTF_8);
        if (db.update("UPDATE unknown SET tries = tries + 1 WHERE topic = ? AND name = ?", record.topic(), name) > 0) {
            throw new IllegalStateException("this tenant is not known yet");
        }
    }
}
