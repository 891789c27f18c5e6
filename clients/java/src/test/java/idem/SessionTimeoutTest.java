package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.common.Fault;
import idem.internal.requests.Answer;
import idem.internal.requests.AnswerStore;
import idem.internal.requests.CallPlan;
import idem.internal.requests.Owner;
import idem.internal.transactions.Transaction;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;

/** The server's time limits for a transaction end the session, but a worker does not wait them out like an outage. */
class SessionTimeoutTest extends CallCase {
    private static final int TRIES_IN_AN_OUTAGE = 3;

    private final JdbcTemplate db = new JdbcTemplate(pool);
    private int tries;

    @Test
    void aSettleThatIdlesTooLongIsGivenUp() {
        Unavailable error = storeAfterTheMinute(transaction -> {
            int pid = db.queryForObject("SELECT pg_backend_pid()", Integer.class);
            db.execute("SET LOCAL idle_in_transaction_session_timeout = 1");
            ApplicationCase.await(() -> !hasSession(pid));
            return db.queryForObject("SELECT 1", Integer.class);
        });
        assertEquals("25P03", Fault.sqlState(error));
        assertEquals(1, tries);
    }

    /** Only PostgreSQL 17 and later raise 25P04. */
    @ParameterizedTest
    @CsvSource({"25P04, 1", "57P01, " + TRIES_IN_AN_OUTAGE})
    void onlyAnotherEndOfTheSessionIsAnOutage(String state, int expected) {
        storeAfterTheMinute(transaction -> {
            assertThrows(RuntimeException.class, () -> db.execute("SELECT pg_terminate_backend(pg_backend_pid())"));
            throw new SQLException("terminating connection", state);
        });
        assertEquals(expected, tries);
    }

    /** Like a worker whose minute is over, and which is stopped after some tries. */
    private Unavailable storeAfterTheMinute(Transaction.Body<Integer> settle) {
        var plan = new CallPlan<>("sms", Attempt.withContext(Object.class), null, HOUR, HOUR, HOUR,
            null, null, null, null, null, false, false);
        var attempt = new Attempt<>(new Owner("shop", "a", 1, UUID.randomUUID(), null), Object.class);
        var store = AnswerStore.forRecovery(own.shared(), plan, Duration.ZERO, () -> tries < TRIES_IN_AN_OUTAGE);
        return assertThrows(Unavailable.class, () -> store.run(attempt, Answer.of(true), transaction -> {
            tries++;
            return settle.run(transaction);
        }));
    }

    private static boolean hasSession(int pid) {
        try (Connection other = jdbc.getDataSource().getConnection();
                var statement = other.createStatement();
                var rows = statement.executeQuery("SELECT FROM pg_stat_activity WHERE pid = " + pid)) {
            return rows.next();
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }
}
