package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.requests.WorkLoop;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Delayed;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** A worker whose connection is silent, or whose callback does not return. The tests fire its timers early. */
class HangingTest extends CallCase {
    private static final WorkLoop.Waits SHORT = new WorkLoop.Waits(Duration.ofMillis(100), Duration.ofMillis(100));

    private final AtomicBoolean isSilenced = new AtomicBoolean();
    private final ThreadLocal<Connection> lastConnection = new ThreadLocal<>();
    /** Keeps the silence out of a login, for which this data source has no timeout, unlike a pool. */
    private final Object login = new Object();
    private SilentProxy proxy;

    @BeforeEach
    void connectThroughProxy() throws IOException {
        proxy = new SilentProxy();
        var target = new DriverManagerDataSource(proxy.url(), TestDatabase.NAME, TestDatabase.PASSWORD) {
            @Override
            protected Connection getConnectionFromDriver(Properties properties) throws SQLException {
                synchronized (login) {
                    lastConnection.set(super.getConnectionFromDriver(properties));
                    return lastConnection.get();
                }
            }
        };
        ((DelegatingDataSource) pool).setTargetDataSource(target);
    }

    @AfterEach
    void closeProxy() throws IOException {
        proxy.close();
    }

    @ParameterizedTest
    @ValueSource(strings = {"idem_claim_calls", "idem_confirm", "idem_end_request"})
    void aCallIsMadeOnceAndStoredAlthoughAConnectionGoesSilent(String statement) {
        schedule("a");
        silenceAt(statement);
        SmartLifecycle worker = smsThatSucceeds().backoff(Duration.ofMillis(100)).build().work(1);
        String log = logOf(() -> {
            worker.start();
            fireTimersUntil(() -> records(COMPLETED) == 1);
        });
        worker.stop();
        assertContains(log, "the database is silent; closing the connection");
        assertEquals(List.of("a"), sent);
    }

    @Test
    void unknownRecordsAreListedAgainAfterASilentConnection() {
        leaveUnknown("a");
        silenceAt("idem_list_unknown");
        SmartLifecycle worker = workerWith(SHORT, null, attempt -> true);
        worker.start();
        fireTimersUntil(() -> records(COMPLETED) == 1);
        worker.stop();
        assertTrue(isSilenced.get());
    }

    @Test
    void aRecordIsPostponedAlthoughAConnectionGoesSilent() throws SQLException {
        schedule("a", "b");
        asOwner("UPDATE idem.idempotency SET context = '{\"number\": \"x\"}' WHERE idempotency_key = 'a'");
        silenceAt("idem_postpone");
        record Phone(int number) { }
        SmartLifecycle worker = own.call("sms", Phone.class).namespace(null).timeout(HOUR)
            .send((attempt, left) -> true).build().work(1);
        worker.start();
        fireTimersUntil(() -> records(COMPLETED) == 1);
        worker.stop();
        assertTrue(isSilenced.get());
        assertEquals(1, records("idempotency_key = 'a' AND unknown_reason LIKE 'claim failed: %'"));
    }

    @Test
    void aSendThatOutlastsItsTimeoutIsLoggedOnce() {
        schedule("in-time", "late");
        SmartLifecycle worker = sms((attempt, left) -> "in-time".equals(attempt.key()) || hang()).timeout(HOUR).build()
            .work(1);
        worker.start();
        await(() -> sent.size() == 2);
        assertEquals(1, timers.size());
        assertEquals(HOUR.toMinutes(), ((Delayed) timers.element()).getDelay(TimeUnit.MINUTES), 5);

        String log = logOf(() -> fireTimersUntil(timers::isEmpty));
        answer.countDown();
        worker.stop();
        String id = jdbc.queryForObject("SELECT resource_id FROM idem.idempotency WHERE idempotency_key = 'late'",
            String.class);
        assertContains(log, "sms " + id + ": send has outlasted its timeout, and holds a slot until it returns; "
            + "pass the remaining time to your client");
        assertEquals(2, records(COMPLETED));
    }

    @ParameterizedTest
    @ValueSource(strings = {"stop", "close", "Spring"})
    void aStopGivesUpOnASendAndAnAskAndLetsTheProgramExit(String way) {
        leaveUnknown("a");
        schedule("b");
        sent.clear();
        SmartLifecycle worker = workerWith(SHORT, (attempt, left) -> sent.add("send") && hang(),
            attempt -> sent.add("ask") && hang());
        Runnable stop = start(worker, way);
        await(() -> sent.size() == 2);

        assertContains(logOf(stop), "stopping without waiting any longer for a call");
        await(() -> !keepsProgramAlive());
        assertEquals(1, records("state = 'IN_PROGRESS' AND call_started_at IS NOT NULL AND unknown_reason IS NULL"));

        answer.countDown();     // a program that lives on still stores the results
        awaitRecords(2, COMPLETED);
    }

    @ParameterizedTest
    @ValueSource(strings = {"stop", "close"})
    void aStopGivesUpOnASilentClaimAndLetsTheProgramExit(String way) {
        silenceAt("idem_claim_calls");
        Runnable stop = start(workerWith(SHORT, null, null), way);
        await(isSilenced::get);
        assertTrue(keepsProgramAlive());

        assertContains(logOf(stop), "stopping without waiting any longer for a call");
        await(() -> !keepsProgramAlive());
    }

    /** Returns what stops the worker. */
    private Runnable start(SmartLifecycle worker, String way) {
        if ("Spring".equals(way)) {
            var application = new AnnotationConfigApplicationContext();
            application.registerBean(Idem.class, () -> own);
            application.register(IdemAutoConfiguration.class);
            application.registerBean("worker", SmartLifecycle.class, () -> worker);
            application.refresh();
            return application::close;
        }
        worker.start();
        return "stop".equals(way) ? worker::stop : own::close;
    }

    private boolean hang() throws InterruptedException {
        return answer.await(1, TimeUnit.HOURS);
    }

    private void silenceAt(String statement) {
        observer = event -> {
            if (event.contains(statement) && !isSilenced.get()) {
                silence();
            }
        };
    }

    private void silence() {
        try {
            synchronized (login) {
                proxy.silence();
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        isSilenced.set(true);
    }

    private static boolean keepsProgramAlive() {
        return Thread.getAllStackTraces().keySet().stream()
            .anyMatch(thread -> thread.getName().startsWith("idem-sms-") && !thread.isDaemon());
    }
}
