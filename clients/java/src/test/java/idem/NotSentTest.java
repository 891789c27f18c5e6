package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.ConnectException;
import java.sql.SQLException;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Calls that have certainly not reached the provider. */
class NotSentTest extends CallCase {
    @Test
    void withoutAWindowTheCallStaysDueAndIsMadeLater() {
        schedule("a");
        var refused = new NotSent(new ConnectException("secret"));
        assertFalse(logOf(smsThatThrows(refused).build()::recover).contains("secret"));
        assertEquals(1, records(DUE));
        assertEquals("not sent: ConnectException: connection refused", reason());
        assertDelay(HOUR);
        assertEquals(List.of(refused), errors);

        makeDue("a");
        smsThatSucceeds().build().recover();
        assertEquals(1, records(COMPLETED));
    }

    @Test
    void withAWindowTheMarkStays() {
        schedule("a");
        smsThatThrows(new NotSent()).dedupWindow(Duration.ofDays(1)).build().recover();
        assertEquals(1, records("state = 'IN_PROGRESS' AND call_started_at IS NOT NULL AND dedup_until IS NOT NULL"));
        assertEquals("not sent", reason());
    }

    @Test
    void inRunItIsNoAnswer() {
        Call<Object, Object> call = smsThatThrows(new NotSent()).prepare(attempt -> { })
            .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { }).build();
        call.run("shop", "a", BODY, null);
        assertEquals(1, records("state = 'UNKNOWN' AND unknown_reason = 'not sent'"));
    }

    @Test
    void itsDelayReplacesTheBackoffAndIsClamped() {
        schedule("a");
        recoverWith(Duration.ofHours(3));
        assertDelay(Duration.ofHours(3));
        recoverWith(ChronoUnit.FOREVER.getDuration());
        assertEquals(1, records("lease_expires_at - now() BETWEEN '364 days' AND '366 days'"));
        recoverWith(Duration.ofSeconds(Long.MIN_VALUE));
        assertEquals(1, records(DUE + " AND lease_expires_at BETWEEN claimed_at + '1 s' AND now() + '1 s'"));
        recoverWith(null);
        assertDelay(HOUR);
    }

    @Test
    void aCallWhoseDeadlineHasPassedStaysDue() {
        schedule("a");
        smsThatSucceeds().timeout(Duration.ofMillis(1)).build().recover();
        assertUnsent("the deadline passed before the call");
    }

    @ParameterizedTest
    @CsvSource({"idem_confirm, 57014, false", "idem_confirm, 08006, true", "committed, 08006, true"})
    void aCallWhoseClaimIsInDoubtStaysDue(String step, String state, boolean isReported) {
        schedule("a");
        var failed = new AtomicBoolean();
        observer = event -> {
            if (event.contains(step) && !failed.getAndSet(true)) {
                throw new SQLException("scripted", state);
            }
        };
        Call<Object, Object> call = smsThatSucceeds().build();
        if (isReported) {
            assertThrows(IllegalStateException.class, call::recover);
        } else {
            call.recover();
        }
        assertUnsent("the claim was not confirmed before the call");
    }

    @Test
    void takingTheMarkBackIsRepeated() {
        schedule("a");
        var tries = new AtomicInteger();
        observer = event -> {
            if (event.contains("idem_defer") && tries.incrementAndGet() < 3) {
                throw outage();
            }
        };
        smsThatThrows(new NotSent()).build().recover();
        assertEquals(1, records(DUE));
    }

    private void recoverWith(Duration delay) {
        makeDue("a");
        smsThatThrows(new NotSent(delay)).build().recover(1);
    }

    private void assertUnsent(String reason) {
        assertTrue(sent.isEmpty());
        assertEquals(1, records(DUE));
        assertEquals(reason, reason());
    }
}
