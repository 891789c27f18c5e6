package idem;

import static idem.ApplicationCase.awaitLog;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.context.SmartLifecycle;

/** Which failures slow a worker down, with and without independentFailures. */
class IndependentFailuresTest extends CallCase {
    static Stream<Arguments> failuresAndWindows() {
        return Stream.of(Arguments.of(new NotSent(), Duration.ZERO), Arguments.of(new NotSent(HOUR), Duration.ZERO),
            Arguments.of(new IOException(), Duration.ofDays(1)));
    }

    @ParameterizedTest
    @MethodSource("failuresAndWindows")
    void callsThatStayDueChangeTheOrderButNotTheSpeed(Exception failure, Duration window) {
        schedule("a", "b", "c", "healthy", "d", "e");
        SmartLifecycle worker = sms((attempt, left) -> {
            if ("healthy".equals(attempt.key())) {
                return true;
            }
            throw failure;
        }).dedupWindow(window).independentFailures(true).build().work(1);
        String log = logOf(() -> {
            worker.start();
            awaitRecords(1, COMPLETED);
            worker.stop();
        });
        assertFalse(log.contains("slowing down"));
        assertEquals(List.of("a", "b", "c", "e", "d", "healthy"), sent);
        assertEquals(5, records("state = 'IN_PROGRESS' AND unknown_reason IS NOT NULL"));
    }

    /** Three calls become UNKNOWN, or can't be deferred. A pause for each dead call would then take eight minutes. */
    @ParameterizedTest
    @CsvSource({"PT0S", "P1D"})
    void aSlowWorkerGetsPastDeadCallsInOneTurn(Duration window) {
        schedule("a", "b", "c", "healthy");
        IntStream.range(0, 20).forEach(n -> schedule("dead-" + n));
        observer = event -> {
            if (event.contains("idem_defer") && sent.size() <= 3) {
                throw outage();
            }
        };
        SmartLifecycle worker = sms((attempt, left) -> {
            if ("healthy".equals(attempt.key())) {
                return true;
            }
            throw attempt.key().startsWith("dead") ? new NotSent() : new IOException();
        }).timeout(HOUR).dedupWindow(window).independentFailures(true).build().work(1);
        awaitLog(worker::start, "slowing down");
        awaitRecords(1, COMPLETED);
        assertEquals(23, sent.indexOf("healthy"));
    }

    @Test
    void theOptionIsOffByDefault() {
        assertSlowsDown(smsThatThrows(new NotSent()));
        assertEquals(3, records(DUE));
    }

    @Test
    void callsThatBecomeUnknownStillSlowItDown() {
        assertSlowsDown(smsThatThrows(new IOException()).independentFailures(true));
        assertEquals(3, records("state = 'UNKNOWN'"));
    }

    @Test
    void supersededAttemptsStillSlowItDown() {
        assertSlowsDown(sms((attempt, left) -> {
            jdbc.queryForList("SELECT FROM idem_mark_unknown('shop', ?, ?, 'test')", attempt.key(), attempt.number());
            throw new NotSent();
        }).independentFailures(true));
        assertEquals(3, records("state = 'UNKNOWN'"));
    }

    @Test
    void aBrokenSettleStillSlowsItDown() {
        assertSlowsDown(smsThatSucceeds().dedupWindow(HOUR).independentFailures(true).settle((attempt, result) -> {
            throw new UnsupportedOperationException();
        }));
        assertEquals(3, errors.size());
    }

    @ParameterizedTest
    @CsvSource({"true, PT59M59S, 1", "true, PT1H, 0", "true, PT0S, 0", "false, PT5M, 0"})
    void aShortWindowIsLoggedOnce(boolean isIndependent, Duration window, int warnings) {
        schedule("a", "b");
        String log = logOf(() -> {
            smsThatSucceeds().dedupWindow(window).independentFailures(isIndependent).build().work(1).start();
            awaitRecords(2, COMPLETED);
        });
        String warning = "sms has independentFailures and a dedupWindow of less than an hour, "
            + "so an outage of the provider can make all due calls UNKNOWN";
        assertEquals(warnings, log.lines().filter(line -> line.contains(warning)).count(), log);
    }

    private void assertSlowsDown(Call.Builder<Object, Object> call) {
        schedule("a", "b", "c");
        SmartLifecycle worker = call.build().work(1);
        awaitLog(worker::start,
            "slowing down until one does\\. If only some tenants or endpoints fail, see independentFailures");
        worker.stop();
    }
}
