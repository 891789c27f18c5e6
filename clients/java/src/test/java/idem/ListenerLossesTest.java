package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.listener.Listeners;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.event.SimpleApplicationEventMulticaster;
import org.springframework.jdbc.CannotGetJdbcConnectionException;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.support.Acknowledgment;

/** No offset passes an event that has neither its effect nor a letter, whatever surrounds consume. */
class ListenerLossesTest extends ContainerCase {
    /** More than spring-kafka allows by default. */
    private static final int FAILURES = 11;

    private final CountDownLatch waiting = new CountDownLatch(1);
    private final Inbox inbox = own.inbox("wallet", message -> {
        if ("waits".equals(text(message.value()))) {
            waiting.countDown();
            jdbc.execute("TABLE missing");
        }
        write("credit", text(message.value()));
    });

    record AlwaysAcknowledging(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid")
        void listen(ConsumerRecord<byte[], byte[]> record, Acknowledgment acknowledgment) {
            try {
                inbox.consume(record);
            } finally {
                acknowledgment.acknowledge();
            }
        }
    }

    record ScriptedBatch(Consumer<List<ConsumerRecord<Object, Object>>> script) {
        @KafkaListener(id = "wallet", topics = "paid", batch = "true")
        void listen(List<ConsumerRecord<Object, Object>> records) {
            script.accept(records);
        }
    }

    @ParameterizedTest
    @EnumSource(names = {"BATCH", "RECORD"})
    void aStopCommitsNothingThoughTheListenerCatchesTheError(AckMode mode) {
        factory.getContainerProperties().setAckMode(mode);
        startWith(new Scripted(record -> consumeAndCatch(List.of(record))));
        assertStopLosesNothing();
    }

    @Test
    void norInABatchListener() {
        startWith(new ScriptedBatch(records -> records.forEach(record -> consumeAndCatch(List.of(record)))));
        assertStopLosesNothing();
    }

    @Test
    void norInAContainerThatIsCreatedAfterTheStart() {
        startLate(record -> consumeAndCatch(List.of(record)));
        stopDuringAWait(List.of(event("paid", 1, "waits")));
        await(member("wallet")::closed);
        assertEquals(1, member("wallet").committedOffset);
    }

    /** Spring Cloud Stream does so. */
    @Test
    void norIfSuchAContainerTriesAgainAndThenCommits() {
        factory.getContainerProperties().setAckMode(AckMode.RECORD);
        var thread = new AtomicReference<Thread>();
        startLate(record -> {
            thread.set(Thread.currentThread());
            consumeAndCatch(List.of(record));
            consumeAndCatch(List.of(record));
        });
        stopDuringAWait(List.of(event("paid", 1, "waits")));
        await(() -> member("wallet").closed() || Listeners.class.equals(LockSupport.getBlocker(thread.get())));
        assertEquals(1, member("wallet").committedOffset);
    }

    @Test
    void norIfTheListenerAcknowledgesInAFinallyBlock() {
        factory.getContainerProperties().setAckMode(AckMode.MANUAL_IMMEDIATE);
        startWith(new AlwaysAcknowledging(inbox));
        assertStopLosesNothing();
    }

    @Test
    void anErrorCommitsNothingThoughEventsAreAsynchronous() {
        var multicaster = new SimpleApplicationEventMulticaster(application.getBeanFactory());
        multicaster.setTaskExecutor(task -> new Thread(task).start());
        application.getBeanFactory().registerSingleton("applicationEventMulticaster", multicaster);
        settings.put("enable.auto.commit", true);
        startWith(new Paid(own.inbox("broken", message -> {
            throw new NoClassDefFoundError();
        })));
        member("paid").receive(List.of(event("paid", 0, "a")));
        await(member("paid")::closed);
        assertTrue(member("paid").hasUnsubscribed, "or else close commits the whole poll");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void anOutageBeforeConsumeIsRetried(boolean inBatch) {
        var tries = new AtomicInteger();
        Consumer<List<ConsumerRecord<Object, Object>>> script = records -> {
            if (tries.incrementAndGet() <= FAILURES) {
                member("wallet").receive(records);      // the mock forgets what it has returned
                throw new CannotGetJdbcConnectionException("refused", new SQLException("refused", "08001"));
            }
            assertEquals(0, member("wallet").committedOffset);
            inbox.consume(records);
        };
        startWith(inBatch ? new ScriptedBatch(script) : new Scripted(record -> script.accept(List.of(record))));
        member("wallet").receive(List.of(event("paid", 0, "a")));
        await(() -> member("wallet").committedOffset == 1);
        assertEquals(1, count("effect"));
    }

    @Test
    void alsoIfTheListenerMakesItsInboxAfterwards() {
        var tries = new AtomicInteger();
        Idem database = own;
        var member = member("wallet");
        startWith(new Scripted(record -> {
            if (tries.incrementAndGet() <= FAILURES) {
                member.receive(List.of(record));
                throw new CannotGetJdbcConnectionException("refused", new SQLException("refused", "08001"));
            }
            assertEquals(0, member.committedOffset);
            database.inbox("wallet", message -> write("credit", "a")).consume(record);
        }));
        member.receive(List.of(event("paid", 0, "a")));
        await(() -> member.committedOffset == 1);
        assertEquals(1, count("effect"));
    }

    /** As Kotlin's runCatching does. */
    private void consumeAndCatch(List<ConsumerRecord<Object, Object>> records) {
        try {
            inbox.consume(records);
        } catch (Error stopping) {
            write("caught", "");
        }
    }

    private void stopDuringAWait(List<ConsumerRecord<Object, Object>> secondPoll) {
        member("wallet").receive(List.of(event("paid", 0, "a")));
        await(() -> member("wallet").committedOffset == 1);
        member("wallet").receive(secondPoll);
        await(() -> waiting.getCount() == 0);
        application.close();
    }

    private void assertStopLosesNothing() {
        Member member = member("wallet");
        stopDuringAWait(List.of(event("paid", 1, "waits"), event("paid", 2, "c")));
        await(() -> member.closed() || member.committedOffset > 1);
        assertEquals(1, member.committedOffset);
        assertEquals(1, count("effect WHERE callback = 'credit'"), "no later record overtakes it");
    }
}
