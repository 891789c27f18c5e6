package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.SQLException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.SmartLifecycle;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A call whose respond or settle fails after the provider has acted. */
class BrokenSettleTest extends CallCase {
    private static final int MAX_TRIES = 10;
    private static final String MARKED = "state = 'IN_PROGRESS' AND call_started_at IS NOT NULL";

    private final RuntimeException bug = new UnsupportedOperationException("secret");
    private final List<String> callKeys = new CopyOnWriteArrayList<>();
    private final Call.Builder<Object, Object> call = sms((attempt, left) -> callKeys.add(attempt.callKey()))
        .dedupWindow(Duration.ofDays(1)).backoff(Duration.ofMinutes(1)).settle((attempt, result) -> {
            throw bug;
        });

    @BeforeEach
    void scheduleOne() {
        schedule("a");
    }

    @Test
    void itOutlastsMaxTriesShowsInTheMetricAndIsCompletedAfterAFix() throws SQLException {
        double failingFor = 0;
        for (int tries = 0; tries <= MAX_TRIES; tries++) {
            assertFalse(workUntilError().contains("secret"));
            assertDeferredFor("UnsupportedOperationException");
            assertSame(bug, errors.get(0).getSuppressed()[0]);
            assertTrue(failingSeconds() > failingFor);
            failingFor = failingSeconds();
            asOwner("UPDATE idem.idempotency SET lease_expires_at = now()");
        }
        call.settle((attempt, result) -> { }).build().work(1).start();
        awaitRecords(1, COMPLETED);
        assertEquals(Collections.nCopies(MAX_TRIES + 2, callKeys.get(0)), callKeys);
        assertEquals(0, failingSeconds());
    }

    /** Within two minutes, no try could follow the hold, so the server declines it. */
    @ParameterizedTest
    @CsvSource({"57014, P1D, 1", "55P03, P1D, 1", "40001, P1D, 1", "53400, P1D, 1",
        "08006, P1D, 0", "25006, P1D, 0", "57014, PT2M, 0", "57014, PT0S, 0"})
    void aSetbackDefersTheCallOnceAndKeepsItsResult(String state, Duration window, int expected) {
        var deferrals = new AtomicInteger();
        observer = event -> deferrals.addAndGet(event.contains("idem_hold_call") ? 1 : 0);
        List<Integer> held = new CopyOnWriteArrayList<>();
        call.dedupWindow(window).backoff(HOUR).settle((attempt, result) -> {
            held.add(fromOutside(() -> records("unknown_reason = 'respond or settle failed: SQLException'"
                + " AND lease_expires_at - unknown_at BETWEEN '1 minute' AND '2 minutes'")));
            if (held.size() < 3) {
                throw new SQLException("refused", state);
            }
        }).build().work(1).start();
        awaitRecords(1, COMPLETED);
        assertEquals(List.of(0, expected, expected), held);
        assertEquals(window.toMinutes() == 2 ? 1 : expected, deferrals.get());
        assertEquals(List.of("a"), sent);
    }

    @ParameterizedTest
    @CsvSource({"PT30S, PT0S, 1", "PT90M, PT5M, 90", "PT5M, PT90M, 5"})
    void theHoldIsTheLongerOfAMinuteAndTheLease(Duration lease, Duration backoff, int minutes) {
        call.backoff(backoff);
        assertEquals(minutes, minutesOfHold(lease));
    }

    @Test
    void theBackoffGrows() throws SQLException {
        asOwner("UPDATE idem.idempotency SET unknown_at = now() - interval '1 hour'");
        workUntilError();
        assertDelay(Duration.ofMinutes(10));
    }

    @Test
    void aMissingTableDefersTheCall() {
        call.settle((attempt, result) -> own.shared().jdbc().execute("TABLE gone"));
        assertContains(workUntilError(), "waiting for a repair");
        assertDeferredFor("BadSqlGrammarException");
    }

    @Test
    void aMissingClassInRespondDefersTheCall() {
        call.respond((attempt, result) -> {
            throw new NoClassDefFoundError();
        });
        assertContains(workUntilError(), "waiting for a repair");
        assertDeferredFor("NoClassDefFoundError");
    }

    @Test
    void aFailedDeferralIsLoggedAndHidesNothing() {
        var deferrals = new AtomicInteger();
        observer = event -> {
            if (event.contains("idem_defer")) {
                deferrals.incrementAndGet();
                throw outage();
            }
        };
        assertContains(workUntilError(), "could not defer the call: 08006");
        assertSame(bug, errors.get(0).getSuppressed()[0]);
        assertEquals(1, deferrals.get());
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aCommittedResultStays(boolean commitsEarly) {
        call.settle((attempt, result) -> {
            if (commitsEarly) {
                own.shared().jdbc().execute("COMMIT");
            }
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    throw bug;
                }
            });
        });
        String log = workUntilError();
        assertFalse(log.contains("could not defer") || log.contains("superseded"), log);
        assertEquals(1, records(COMPLETED + " AND unknown_reason IS NULL"));
    }

    @Test
    void aTransientFaultUntilTheApplicationClosesDefersNothing() {
        call.settle((attempt, result) -> {
            throw outage();
        }).build().work(1).start();
        await(() -> !sent.isEmpty());
        own.close();
        assertEquals(1, errors.size());
        assertNull(reason());
    }

    @Test
    void aCallWithoutAWindowIsNotDeferred() {
        call.dedupWindow(Duration.ZERO);
        workUntilError();
        assertEquals(1, records(MARKED + " AND unknown_reason IS NULL"));
    }

    @Test
    void recoverDefersNothing() {
        assertThrows(IllegalStateException.class, call.build()::recover);
        assertEquals(1, records(MARKED + " AND unknown_reason IS NULL"));
    }

    private Integer minutesOfHold(Duration lease) {
        List<Integer> seen = new CopyOnWriteArrayList<>();
        call.send((attempt, left) -> {
            asOwner("UPDATE idem.idempotency SET lease_expires_at = now() + interval '" + lease + "'");
            return true;
        }).settle((attempt, result) -> {
            seen.add(fromOutside(() -> jdbc.queryForObject(
                "SELECT round(extract(epoch FROM lease_expires_at - unknown_at) / 60) FROM idem.idempotency",
                Integer.class)));
            if (seen.size() == 1) {
                throw new SQLException("refused", "55P03");
            }
        }).build().work(1).start();
        awaitRecords(1, COMPLETED);
        return seen.get(1);
    }

    /** Returns the log. Each worker is new, so that none has slowed down. */
    private String workUntilError() {
        errors.clear();
        SmartLifecycle worker = call.build().work(1);
        return logOf(() -> {
            worker.start();
            await(() -> !errors.isEmpty());
            worker.stop();
            assertEquals(1, errors.size());
        });
    }

    private static void assertDeferredFor(String errorClass) {
        assertEquals("respond or settle failed: " + errorClass, reason());
        assertEquals(1, records(MARKED));
    }

    private static double failingSeconds() {
        return jdbc.queryForObject("SELECT value FROM idem.metrics WHERE name = 'idem_calls_failing_seconds'",
            Double.class);
    }
}
