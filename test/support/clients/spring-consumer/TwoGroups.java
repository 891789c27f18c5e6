package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Idem;
import idem.Inbox;
import idem.Message;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.KafkaException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.ConsumerFactory;

/**
 * The poll loops of test/t/relay/changing_kafka.pl, which follow auto.offset.reset, unlike an InboxConsumer. Each
 * writes to the table that is named like its group.
 */
@EnableAutoConfiguration
public record TwoGroups(Idem idem, JdbcTemplate db, ConsumerFactory<Object, Object> kafka) {
    public static void main(String[] arguments) {
        var application = new SpringApplication(TwoGroups.class);
        application.setRegisterShutdownHook(false);     // the pool has to outlast the loops
        var spring = application.run(arguments);
        spring.getBean(TwoGroups.class).start("careful");
        if (spring.getEnvironment().getRequiredProperty("control", Boolean.class)) {
            spring.getBean(TwoGroups.class).start("control");
        }
    }

    private void start(String name) {
        Inbox inbox = idem.inbox(name, message -> db.update("INSERT INTO " + name + " VALUES (?, ?::integer)",
            new String(message.key(), UTF_8), new String(message.value(), UTF_8))).maxAttempts(1);
        var isStopping = new AtomicBoolean();
        var left = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isStopping.set(true);
            left.join();
        }));
        new Thread(() -> {
            try (Consumer<Object, Object> client = kafka.createConsumer(name, null)) {
                client.subscribe(List.of("shop.orders"));
                while (!isStopping.get()) {
                    pollOnce(client, inbox);
                }
            } finally {
                left.complete(null);
            }
        }).start();
    }

    private static void pollOnce(Consumer<Object, Object> client, Inbox inbox) {
        client.poll(Duration.ofMillis(200)).forEach(record -> inbox.handle(Message.from(record)));
        try {
            client.commitSync(Duration.ofSeconds(5));
        } catch (KafkaException error) {
            LogFactory.getLog(TwoGroups.class).warn("the next poll commits these offsets", error);
        }
        inbox.handleRequeued();
    }
}
