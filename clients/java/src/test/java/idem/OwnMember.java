package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.util.HashMap;
import java.util.Map;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.MicrometerConsumerListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/**
 * An InboxConsumer for test/t/inbox/consumers.pl. Its arguments are its kind, the brokers, the topic and the batch
 * size. The kind spring-own has Boot's factory, spring-own-objects one with deserializers that fail on the events, and
 * spring-own-protocol the same with Kafka's new group protocol.
 */
@EnableScheduling
@EnableAutoConfiguration
public class OwnMember {
    static final Map<String, String> CLASSIC =
        Map.of("session.timeout.ms", "6000", "heartbeat.interval.ms", "500", "max.poll.interval.ms", "10000");
    private static final Map<String, String> NEW_PROTOCOL =
        Map.of("group.protocol", "consumer", "max.poll.interval.ms", "10000");

    public static void main(String[] arguments) {
        CLASSIC.forEach((name, value) -> System.setProperty("spring.kafka.consumer.properties." + name, value));
        SpringApplication.run(OwnMember.class, "--spring.profiles.active=" + arguments[0],
            "--spring.kafka.bootstrap-servers=" + arguments[1], "--topic=" + arguments[2], "--batch=" + arguments[3]);
    }

    @Bean
    <K, V> InboxConsumer wallet(Idem idem, JdbcTemplate db, ConsumerFactory<K, V> kafka, MeterRegistry meters,
            @Value("${topic}") String topic, @Value("${batch}") int batchSize) {
        kafka.addListener(new MicrometerConsumerListener<>(meters));    // as Boot's actuator does
        Inbox inbox = idem.inbox("wallet", message ->
            db.update("INSERT INTO credit (n) VALUES (?)", Integer.valueOf(new String(message.value(), UTF_8))));
        return InboxConsumer.of(inbox, kafka, topic).group(topic).batchSize(batchSize);
    }

    @Bean
    @Profile("!spring-own")
    ConsumerFactory<Integer, Integer> kafka(@Value("${spring.profiles.active}") String kind,
            @Value("${spring.kafka.bootstrap-servers}") String brokers) {
        Map<String, Object> settings = new HashMap<>(kind.endsWith("protocol") ? NEW_PROTOCOL : CLASSIC);
        settings.put("bootstrap.servers", brokers);
        return new DefaultKafkaConsumerFactory<>(settings, new IntegerDeserializer(), new IntegerDeserializer());
    }

    @Bean
    MeterRegistry meters() {
        return new SimpleMeterRegistry();
    }

    @Bean
    Report report(InboxConsumer wallet, MeterRegistry meters) {
        return new Report(wallet, meters);
    }

    record Report(InboxConsumer wallet, MeterRegistry meters) {
        @Scheduled(fixedDelay = 500)
        void log() {
            var states = meters.find("idem.consumer.status").tag("consumer", "wallet").gauges().stream()
                .filter(gauge -> gauge.value() == 1).map(gauge -> gauge.getId().getTag("state")).toList();
            double partitions = meters.find("kafka.consumer.coordinator.assigned.partitions").gauges().stream()
                .mapToDouble(Gauge::value).sum();
            LogFactory.getLog("report")
                .warn("status %s, gauge %s, %.0f partitions".formatted(wallet.status().state(), states, partitions));
        }
    }
}
