package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.MessageListenerContainer;

/** A listener with two threads that prints its status, for spring_consumers.pl. Rows give it commands. */
@EnableAutoConfiguration
public class Watched {
    public static void main(String[] arguments) throws InterruptedException {
        ConfigurableApplicationContext spring = SpringApplication.run(Watched.class);
        ConcurrentMessageListenerContainer<?, ?> container = spring.getBean(ConcurrentMessageListenerContainer.class);
        MessageListenerContainer first = container.getContainers().get(0);
        MessageListenerContainer second = container.getContainers().get(1);
        JdbcTemplate db = spring.getBean(JdbcTemplate.class);
        Inbox inbox = spring.getBean(Inbox.class);
        while (first.isRunning()) {
            if (isTold(db, "start the second thread")) {
                second.start();
            } else if (isTold(db, "stop the second thread")) {
                second.stop();
                System.out.println(
                    "the first thread has " + first.getAssignedPartitions().size() + " partitions after the stop");
            }
            ConsumerStatus status = inbox.status();
            System.out.println("status " + status.state() + " since " + status.since() + " with "
                + Objects.requireNonNullElse(first.getAssignedPartitions(), List.of()).size() + " partitions");
            Thread.sleep(500);
        }
    }

    private static boolean isTold(JdbcTemplate db, String command) {
        return db.queryForObject("SELECT EXISTS (SELECT FROM entry WHERE topic = ?)", Boolean.class, command);
    }

    @Bean
    Inbox inbox(Idem idem, JdbcTemplate db) {
        return idem.inbox("wide", message -> db.update("INSERT INTO entry (topic, n) VALUES ('wide', ?)",
            Integer.valueOf(new String(message.value(), UTF_8))));
    }

    @Bean
    ConcurrentMessageListenerContainer<Object, Object> container(Inbox inbox) {
        var properties = new ContainerProperties(System.getProperty("topic", "wide"));
        properties.setGroupId("wide");
        properties.setMessageListener((MessageListener<Object, Object>) inbox::consume);
        var consumers = new DefaultKafkaConsumerFactory<>(Map.of(
            "bootstrap.servers", System.getProperty("brokers"), "auto.offset.reset", "earliest",
            "max.poll.interval.ms", "8000", "group.protocol", System.getProperty("protocol", "classic"),
            "key.deserializer", ByteArrayDeserializer.class, "value.deserializer", ByteArrayDeserializer.class));
        var container = new ConcurrentMessageListenerContainer<>(consumers, properties);
        container.setConcurrency(2);
        return container;
    }
}
