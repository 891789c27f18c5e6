package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRED;

import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** Scheduled calls in the application's own transactions. */
class ScheduleTest extends DatabaseCase {
    private final List<Object> sent = new ArrayList<>();
    private final Call.Builder<Object, Boolean> sms = idem.call("sms", Object.class).namespace(null)
        .timeout(Duration.ofMinutes(1)).send((attempt, left) -> sent.add(attempt.context()));

    @Test
    void aCallWithOnlySendIsMadeOnce() {
        assertTrue(schedule(Map.of("to", 1)));
        assertFalse(schedule(Map.of("to", 2)));
        sms.build().recover();
        assertEquals(List.of(Map.of("to", 1)), sent);
        assertEquals(1, count("idem.idempotency WHERE response_status = 204"));
    }

    @Test
    void theCallIdIsTheSameAsInSql() {
        sms.namespace("test").send((attempt, left) -> sent.add(attempt.callId()));
        schedule(null);
        sms.build().recover();
        assertEquals(List.of("db73b3fe4f0a6063f4a28f979016715fe3cefda51948ead5122987d5af640f5e"), sent);
        assertEquals(sent, jdbc.queryForList(
            "SELECT encode(sha256(convert_to(context ->> 'call_key', 'UTF8')), 'hex') FROM idem.idempotency",
            String.class));
    }

    @Test
    void aCallMayBeDueAtAPointInTime() {
        Instant later = Instant.now().plus(Duration.ofDays(30)).truncatedTo(ChronoUnit.MILLIS);
        transactions(PROPAGATION_REQUIRED).executeWithoutResult(status -> {
            sms.build().schedule("shop", "later", Map.of("to", 1), later);
            sms.build().schedule("shop", "past", Map.of("to", 2), Instant.EPOCH);
        });
        sms.build().recover();
        assertEquals(List.of(Map.of("to", 2)), sent);
        assertEquals(later, jdbc.queryForObject(
            "SELECT lease_expires_at FROM idem.idempotency WHERE idempotency_key = 'later'", OffsetDateTime.class)
            .toInstant());
    }

    @Test
    void mistakesAndAFailedPrepareLeaveNoRecord() {
        assertRefused("run needs prepare", () -> sms.build().run("shop", 1, BODY, null));
        assertRefused("none is open", () -> sms.build().schedule("shop", 1, null));
        assertThrows(IllegalArgumentException.class, () -> schedule(Map.of("call_key", "mine")));
        sms.prepare(attempt -> {
            throw new IOException();
        });
        assertThrows(UndeclaredThrowableException.class, () -> schedule(null));
        assertEquals(0, count("idem.idempotency"));
    }

    @Test
    void cancelFreesTheKeyWithTheCallersTransactionUnlessTheCallWasMade() {
        assertRefused("none is open", () -> sms.build().cancel("shop", 1));
        assertEquals(Call.Cancellation.ABSENT, cancel());
        schedule(Map.of("to", 1));
        transactions(PROPAGATION_REQUIRED).executeWithoutResult(status -> {
            assertEquals(Call.Cancellation.CANCELLED, sms.build().cancel("shop", 1));
            status.setRollbackOnly();
        });
        assertEquals(Call.Cancellation.CANCELLED, cancel());
        assertTrue(schedule(Map.of("to", 2)));
        sms.build().recover();
        assertEquals(Call.Cancellation.TOO_LATE, cancel());
        assertEquals(List.of(Map.of("to", 2)), sent);
    }

    private Call.Cancellation cancel() {
        return transactions(PROPAGATION_REQUIRED).execute(status -> sms.build().cancel("shop", 1));
    }

    private boolean schedule(Object context) {
        return transactions(PROPAGATION_REQUIRED).execute(status -> sms.build().schedule("shop", 1, context));
    }
}
