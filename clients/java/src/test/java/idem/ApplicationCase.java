package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterEach;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.support.DefaultLifecycleProcessor;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** Tests that each have an Idem of their own, and may start a small application with it. */
abstract class ApplicationCase extends DatabaseCase {
    private static final Duration DEADLINE = Duration.ofSeconds(Long.getLong("deadline", 60));

    final Idem own = new Idem(jdbc.getDataSource(), new JdbcTransactionManager(jdbc.getDataSource()));
    final AnnotationConfigApplicationContext application = new AnnotationConfigApplicationContext();

    @AfterEach
    void stopApplication() {
        application.close();
        own.close();
    }

    /** The tests' Idem is a second one, as for a second data source. */
    void startWith() {
        application.registerBean("first", Idem.class,
            () -> new Idem(jdbc.getDataSource(), new JdbcTransactionManager(jdbc.getDataSource())));
        application.registerBean("second", Idem.class, () -> own,
            definition -> ((AbstractBeanDefinition) definition).setDefaultCandidate(false));
        application.register(IdemAutoConfiguration.class);
        // By default, Spring waits only ten seconds for a bean to stop, and then goes on without an error.
        application.registerBean("lifecycleProcessor", DefaultLifecycleProcessor.class,
            definition -> definition.getPropertyValues().add("timeoutPerShutdownPhase", DEADLINE.toMillis()));
        application.refresh();
    }

    /** Its effect is a row with the label and the message's value. */
    Inbox inbox(String name, String label) {
        return own.inbox(name, message -> write(label, text(message.value())));
    }

    static void write(String label, String value) {
        jdbc.update("INSERT INTO effect VALUES (gen_random_uuid(), ?, ?)", label, value);
    }

    /** The value is also its id and its ce_type. */
    static ConsumerRecord<Object, Object> event(String topic, long offset, String value) {
        var record = new ConsumerRecord<Object, Object>(topic, 0, offset, null, value.getBytes(UTF_8));
        record.headers().add("ce_id", value.getBytes(UTF_8)).add("ce_type", value.getBytes(UTF_8));
        return record;
    }

    /** Makes a requeued letter of such an event, with the offset as its key. */
    static void requeue(String name, String topic, long offset, String value) {
        Message message = Message.from(event(topic, offset, value));
        jdbc.queryForList("SELECT FROM inbox_fail(?::text, ?::text, 0, ?, 'bug', ?, ?, ?, ?::bytea[], 1)", name, topic,
            offset, message.eventId(), Long.toString(offset).getBytes(UTF_8), message.value(),
            message.headers().toArray(byte[][]::new));
        jdbc.queryForList("SELECT inbox_requeue(?::text, ?::text)", name, value);
    }

    /** Stands in for its schedule. One call ends after a second, however few letters it has applied by then. */
    static void handleRequeuedUntil(Inbox inbox, BooleanSupplier condition) {
        await(() -> {
            inbox.handleRequeued();
            return condition.getAsBoolean();
        });
    }

    static int letters(String state) {
        return count("idem.dead_letter WHERE state = '" + state + "'");
    }

    static void awaitEffects(String... expected) {
        await(() -> count("effect") >= expected.length);
        assertEquals(List.of(expected),
            jdbc.queryForList("SELECT (callback || ' ' || ref) COLLATE \"C\" FROM effect ORDER BY 1", String.class));
    }

    static void await(BooleanSupplier condition) {
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.getAsBoolean()) {
            assertTrue(System.nanoTime() - end < 0, "the deadline has passed");
            LockSupport.parkNanos(Duration.ofMillis(20).toNanos());
        }
    }

    static ConsumerStatus awaitState(Inbox inbox, ConsumerStatus.State state) {
        await(() -> inbox.status().state() == state);
        return inbox.status();
    }

    static void awaitLog(Runnable cause, String pattern) {
        var log = new ByteArrayOutputStream();
        logOf(log, () -> {
            cause.run();
            await(() -> Pattern.compile(pattern).matcher(log.toString(UTF_8)).find());
        });
    }

    static String text(Object bytes) {
        return new String((byte[]) bytes, UTF_8);
    }
}
