package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Inbox;
import idem.Message;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/**
 * The listeners of test/long/inbox/spring_consumers.pl. The system property "brokers" names the cluster, and "broken"
 * gives it the wrong deserializer and an effect that throws an Error.
 */
@EnableKafka
@EnableScheduling
@EnableAutoConfiguration
public class Wallet {
    private static final boolean BROKEN = Boolean.getBoolean("broken");
    private static final String READER = "spring.deserializer.value.delegate.class=${reader}";

    public static void main(String[] arguments) {
        Class<?> reader = BROKEN ? IntegerDeserializer.class : ByteArrayDeserializer.class;
        SpringApplication.run(Wallet.class, "--reader=" + reader.getName());
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory(CommonErrorHandler handler) {
        var factory = new ConcurrentKafkaListenerContainerFactory<>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(Map.of(
            "bootstrap.servers", System.getProperty("brokers"), "auto.offset.reset", "earliest",
            "key.deserializer", StringDeserializer.class, "value.deserializer", ErrorHandlingDeserializer.class,
            ErrorHandlingDeserializer.VALUE_DESERIALIZER_CLASS, ByteArrayDeserializer.class)));
        factory.setCommonErrorHandler(handler);
        return factory;
    }

    @Bean
    Listeners listeners(Idem idem, JdbcTemplate db) {
        return new Listeners(idem.inbox("credits", message -> book(db, "credit", message)),
            idem.inbox("debits", message -> book(db, "debit", message)));
    }

    private static void book(JdbcTemplate db, String kind, Message message) {
        int number = Integer.parseInt(new String(message.value(), UTF_8));
        if (BROKEN && "auto".equals(message.topic()) && number == 6) {
            throw new NoClassDefFoundError();
        }
        db.update("INSERT INTO entry VALUES (?, ?, ?)", message.topic(), kind, number);
    }

    record Listeners(Inbox credits, Inbox debits) {
        @KafkaListener(id = "paid", topicPattern = "pai.")
        void paid(ConsumerRecord<String, byte[]> record) {
            credits.consume(record);
        }

        @KafkaListener(id = "auto", topics = "auto", properties = "enable.auto.commit=true")
        void withAutoCommit(ConsumerRecord<String, byte[]> record) {
            credits.consume(record);
        }

        @KafkaListener(id = "single", topics = "single", properties = READER)
        void single(ConsumerRecord<String, byte[]> record) {
            debits.consume(record);
        }

        @KafkaListener(id = "batch", topics = "batch", batch = "true", properties = READER)
        void batch(List<ConsumerRecord<String, byte[]>> records) {
            debits.consume(records);
        }

        @Scheduled(fixedDelay = 1000)
        void retryDeadLetters() {
            credits.handleRequeued();
            debits.handleRequeued();
        }
    }
}
