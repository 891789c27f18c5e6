package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import idem.ConsumerStatus.State;
import idem.internal.inbox.ConsumerMonitors;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** What status and its gauge say. */
class StatusTest extends OwnConsumerCase {
    private final AtomicBoolean repaired = new AtomicBoolean();

    @AfterEach
    void repair() {
        repaired.set(true);
    }

    @Test
    void itFollowsAnIdleConsumer() {
        var meters = new SimpleMeterRegistry();
        application.registerBean(SimpleMeterRegistry.class, () -> meters);
        Inbox inbox = inbox("paid", "credit");
        assertEquals(State.STOPPED, inbox.status().state());

        startWith();
        var mayJoin = new AtomicBoolean();
        consume(inbox, 1, 1, List.of("paid"), () -> new Client() {
            @Override
            public ConsumerRecords<byte[], byte[]> poll(Duration timeout) {
                await(mayJoin::get);
                return super.poll(timeout);
            }
        });
        awaitState(inbox, State.WAITING_FOR_KAFKA);
        Instant beforeJoin = Instant.now();
        mayJoin.set(true);
        ConsumerStatus working = awaitState(inbox, State.WORKING);
        assertFalse(working.since().isBefore(beforeJoin));
        assertEquals(List.of("working"), meters.get("idem.consumer.status").tag("consumer", "paid").gauges().stream()
            .filter(gauge -> gauge.value() == 1).map(gauge -> gauge.getId().getTag("state")).toList());

        assertEquals(working, inbox.status());
        loops.getFirst().stop().join();
        assertEquals(State.STOPPED, inbox.status().state());
    }

    @ParameterizedTest
    @CsvSource({"disk_full, WAITING_FOR_DATABASE", "lock_not_available, RETRYING"})
    void aFaultDatesFromItsFirstTry(String condition, State state) {
        var tries = new AtomicInteger();
        Inbox inbox = own.inbox("paid", message -> {
            tries.incrementAndGet();
            if (!repaired.get()) {
                jdbc.execute("DO 'BEGIN RAISE " + condition + "; END'");
            }
        });
        consume(inbox, 1, 1).receive(FIRST, 0, "p");
        ConsumerStatus first = awaitState(inbox, state);
        tries.set(0);
        await(() -> tries.get() >= 2);
        assertEquals(first, inbox.status());
        repair();
        awaitState(inbox, State.WORKING);
    }

    @Test
    void aHungHookIsStalledAndLoggedRepeatedly() {
        Inbox inbox = own.inbox("paid", message ->
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    await(repaired::get);
                }
            }));
        awaitLog(() -> consumeImpatiently(inbox).receive(FIRST, 0, "p"),
            "(?s)(event 'p' from paid/0/0: still in the application's code.*){2}");
        assertEquals(State.STALLED, inbox.status().state());
        repair();
        awaitState(inbox, State.WORKING);
    }

    @Test
    void butNotOneThatWaitsForThePool() throws SQLException {
        Inbox inbox = inbox("paid", "credit");
        Client client = started(consumeImpatiently(inbox));
        List<Connection> all = new ArrayList<>();
        try {
            while (all.size() < 4) {
                all.add(jdbc.getDataSource().getConnection());
            }
            client.receive(FIRST, 0, "p");
            awaitState(inbox, State.WAITING_FOR_DATABASE);
        } finally {
            for (Connection connection : all) {
                connection.close();
            }
        }
        awaitEffects("credit p");
    }

    private Client consumeImpatiently(Inbox inbox) {
        ConsumerMonitors.of(own.shared()).slowAfter(Duration.ofMillis(200));
        return consume(inbox, 1, 1);
    }
}
