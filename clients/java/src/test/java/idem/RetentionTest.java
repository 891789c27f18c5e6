package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.common.Fault;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.dao.DataAccessException;
import org.springframework.transaction.support.TransactionTemplate;

/** How long the key of a finished call is remembered. */
class RetentionTest extends CallCase {
    private static final Duration THREE_DAYS = Duration.ofDays(3);
    private static final Duration FIVE_WEEKS = Duration.ofDays(35);
    private static final String A_DAY_PASSES = """
        UPDATE idem.idempotency SET expires_at = expires_at - interval '24 hours',
            response_expires_at = response_expires_at - interval '24 hours', sweep_at = sweep_at - interval '24 hours'
        """;

    private final Call.Builder<Object, Object> charge = smsThatSucceeds()
        .prepare(attempt -> { }).respond((attempt, result) -> CREATED).unknown(id -> { })
        .settle((attempt, result) -> own.shared().jdbc().update(
            "INSERT INTO effect VALUES (?, 'settle', ?)", attempt.resourceId(), attempt.key()));

    @Test
    void aDailyJobChargesAMonthlyKeyOnce() throws SQLException {
        billDaily(charge.build(), 31);
        assertCharges(1);
    }

    @Test
    void byDefaultAScheduledKeyIsKeptFor400DaysAndThatOfARequestForThree() {
        Call<Object, Object> call = charge.build();
        scheduleMonth(call);
        call.recover();
        call.run("shop", "a", BODY, null);
        assertEquals(List.of(400, 3), daysKept());
    }

    @Test
    void withAShortRetentionTheKeyCanBeUsedAgain() throws SQLException {
        billDaily(charge.retention(THREE_DAYS).build(), 31);
        assertCharges(11);
    }

    @Test
    void aCallThatIsAlreadyRecordedKeepsItsRetention() throws SQLException {
        scheduleMonth(charge.retention(THREE_DAYS).build());
        billDaily(charge.retention(FIVE_WEEKS).build(), 31);
        assertCharges(2);
    }

    @Test
    void aRequestsOwnRetentionWins() {
        Call<Object, Object> call = charge.retention(FIVE_WEEKS).build();
        call.run("shop", "a", BODY, null);
        call.run(Request.of("shop", "b", BODY).retention(Duration.ofDays(7)), null);
        call.run(Request.of("shop", "c", BODY).retention(Duration.ofDays(90)), null);
        assertEquals(List.of(35, 7, 90), daysKept());
    }

    @Test
    void aRequestTakesNoRetentionFromOneCallToTheNext() {
        Request request = Request.of("shop", "a", BODY);
        charge.retention(FIVE_WEEKS).build().run(request, null);
        empty();
        charge.retention(null).build().run(request, null);
        assertEquals(List.of(3), daysKept());
    }

    @Test
    void aRetentionThatIsNotPositiveIsRefused() {
        Call<Object, Object> call = charge.retention(Duration.ZERO).build();
        assertEquals("22023", Fault.sqlState(assertThrows(DataAccessException.class, () -> scheduleMonth(call))));
        assertEquals(0, count("idem.idempotency"));
    }

    private void billDaily(Call<Object, Object> call, int days) throws SQLException {
        for (int day = 0; day < days; day++) {
            scheduleMonth(call);
            call.recover();
            asOwner(A_DAY_PASSES);
        }
    }

    private void scheduleMonth(Call<Object, Object> call) {
        new TransactionTemplate(manager).executeWithoutResult(
            status -> call.schedule("system:billing", "42:2027-01", null));
    }

    private void assertCharges(int expected) {
        assertEquals(List.of(expected, expected), List.of(sent.size(), count("effect")));
    }

    private static List<Integer> daysKept() {
        return jdbc.queryForList("""
            SELECT round(extract(epoch FROM expires_at - created_at) / 86400)
            FROM idem.idempotency ORDER BY idempotency_key""", Integer.class);
    }
}
