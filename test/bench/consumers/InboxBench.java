import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import idem.Idem;
import idem.IdemAutoConfiguration;
import idem.Idempotent;
import idem.InboxConsumer;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Usage: InboxBench handwritten|one|batch|own-one|own-batch CONCURRENCY BROKERS TOPIC NAME. It consumes until it is
 * killed, in the last two ways with a bean of InboxConsumer, and in the others with a listener.
 */
@ImportAutoConfiguration({DataSourceTransactionManagerAutoConfiguration.class, JdbcTemplateAutoConfiguration.class,
    KafkaAutoConfiguration.class, IdemAutoConfiguration.class})
final class InboxBench {
    private static final int BATCH = 100;
    private static final String REMEMBER = "INSERT INTO handwritten_inbox VALUES (?, ?::uuid) ON CONFLICT DO NOTHING";

    record Handwritten(JdbcTemplate db, PlatformTransactionManager manager) {
        @KafkaListener(topics = "${topic}")
        void handle(ConsumerRecord<String, String> record, @Header(KafkaHeaders.GROUP_ID) String name) {
            new TransactionTemplate(manager).executeWithoutResult(_ -> {
                if (db.update(REMEMBER, name, new String(record.headers().lastHeader("ce_id").value(), UTF_8)) > 0) {
                    credit(db, record.key());
                }
            });
        }
    }

    record One(JdbcTemplate db) {
        @Idempotent("bench")
        @KafkaListener(topics = "${topic}")
        void handle(ConsumerRecord<String, String> record, @Header(KafkaHeaders.GROUP_ID) String name) {
            credit(db, record.key());
        }
    }

    record Batch(JdbcTemplate db) {
        @Idempotent(value = "bench", batchSize = BATCH)
        @KafkaListener(topics = "${topic}")
        void handle(ConsumerRecord<String, String> record, @Header(KafkaHeaders.GROUP_ID) String name) {
            credit(db, record.key());
        }
    }

    private InboxBench() { }

    public static void main(String[] arguments) {
        String way = arguments[0];
        int concurrency = Integer.parseInt(arguments[1]);
        String topic = arguments[3];
        LoggingSystem.get(InboxBench.class.getClassLoader()).setLogLevel(LoggingSystem.ROOT_LOGGER_NAME, LogLevel.WARN);

        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/postgres?user=postgres");
        pool.setMaximumPoolSize(concurrency + 2);

        // If the group forms before all threads have joined, frequent heartbeats rebalance it within the warm-up.
        var spring = new AnnotationConfigApplicationContext();
        spring.getEnvironment().getPropertySources().addFirst(new MapPropertySource("bench", Map.of("topic", topic,
            "spring.kafka.bootstrap-servers", arguments[2], "spring.kafka.consumer.group-id", arguments[4],
            "spring.kafka.consumer.auto-offset-reset", "earliest", "spring.kafka.consumer.heartbeat-interval", "500ms",
            "spring.kafka.listener.concurrency", concurrency)));
        spring.registerBean(DataSource.class, () -> pool);
        switch (way) {
            case "handwritten" -> spring.registerBean(Handwritten.class);
            case "one" -> spring.registerBean(One.class);
            case "batch" -> spring.registerBean(Batch.class);
            default -> spring.registerBean(InboxConsumer.class, () -> {
                JdbcTemplate db = spring.getBean(JdbcTemplate.class);
                var inbox = spring.getBean(Idem.class)
                    .inbox(arguments[4], message -> credit(db, new String(message.key(), UTF_8)));
                return InboxConsumer.of(inbox, spring.getBean(ConsumerFactory.class), topic).concurrency(concurrency)
                    .batchSize("own-batch".equals(way) ? BATCH : 1);
            });
        }
        spring.register(InboxBench.class);
        spring.refresh();
    }

    private static void credit(JdbcTemplate db, String customer) {
        db.update("UPDATE wallet SET balance = balance + 1 WHERE customer = ?", Integer.parseInt(customer));
    }
}
