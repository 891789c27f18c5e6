package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import idem.internal.common.Fault;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.BadSqlGrammarException;

/** A programming error in send costs a few calls, and not the whole backlog. */
class ProgrammingErrorsTest extends CallCase {
    private static final String UNKNOWN = "state = 'UNKNOWN'";
    private static final String UNTOUCHED = DUE + " AND unknown_reason IS NULL";
    private static final Call.Send<Object, Object> UNLINKED = (attempt, left) -> {
        throw new NoSuchMethodError("secret");
    };
    private static final Call.Send<Object, Object> MISSPELT =
        (attempt, left) -> jdbc.queryForObject("SELECT phone FROM gone", String.class);

    static Stream<Arguments> mistakes() {
        Call.Send<Object, Object> notAwaited = (attempt, left) -> new CompletableFuture<>();
        Call.Send<Object, Object> onAnotherThread =
            (attempt, left) -> CompletableFuture.failedFuture(new NoClassDefFoundError()).join();
        return Stream.of(
            arguments(UNLINKED, NoSuchMethodError.class),
            arguments(MISSPELT, BadSqlGrammarException.class),
            arguments(notAwaited, Misuse.class),
            arguments(onAnotherThread, CompletionException.class));
    }

    static Stream<Exception> otherErrors() {
        return Stream.of(new NullPointerException(), new ClassCastException(), new IOException(), outage(),
            new NotSent(new SQLException("the table is missing", "42P01")));
    }

    @ParameterizedTest
    @MethodSource("mistakes")
    void theWorkerStopsAndLeavesTheOtherCallsDue(Call.Send<Object, Object> send, Class<? extends Throwable> type) {
        schedule("a", "b", "c");
        SmartLifecycle worker = sms(send).build().work(1);
        String log = logOf(() -> {
            worker.start();
            await(() -> !errors.isEmpty());
        });
        assertFalse(worker.isRunning());
        assertEquals(List.of(1, 2), List.of(records(UNKNOWN), records(UNTOUCHED)));
        assertEquals(List.of(true), errors.stream().map(error -> Fault.has(error, type)).toList());
        assertContains(log, "sms: the worker stops, because send has a programming error");
        assertFalse(log.contains("secret"), log);
    }

    @Test
    void theOpenCallsFinishBeforeTheHookIsCalled() {
        schedule("a", "b", "c");
        var completedAtTheHook = new CompletableFuture<Integer>();
        own.onError(error -> completedAtTheHook.complete(records(COMPLETED)));
        SmartLifecycle worker = sms((attempt, left) -> {
            await(() -> sent.size() == 2);
            return "a".equals(attempt.key()) ? answer.await(1, TimeUnit.MINUTES) : UNLINKED.send(attempt, left);
        }).build().work(2);
        worker.start();
        awaitRecords(1, UNKNOWN);
        assertFalse(worker.isRunning());
        answer.countDown();
        await(completedAtTheHook::isDone);
        assertEquals(List.of(1, 1), List.of(completedAtTheHook.join(), records(UNTOUCHED)));
    }

    @ParameterizedTest
    @MethodSource("mistakes")
    void recoverThrowsItAndClaimsNoMore(Call.Send<Object, Object> send, Class<? extends Throwable> type) {
        schedule("a", "b", "c");
        assertThrows(type, sms(send).build()::recover);
        assertEquals(List.of(1, 2), List.of(records(UNKNOWN), records(UNTOUCHED)));
        assertEquals(List.of(), errors);
    }

    @Test
    void aCheckedOneIsWrapped() {
        schedule("a");
        var mistake = new SQLException("the table is missing", "42P01");
        assertSame(mistake,
            assertThrows(UndeclaredThrowableException.class, smsThatThrows(mistake).build()::recover).getCause());
    }

    @Test
    void withAWindowTheRepairedProgramMakesTheCall() {
        schedule("a");
        assertThrows(NoSuchMethodError.class, sms(UNLINKED).dedupWindow(HOUR.multipliedBy(24)).build()::recover);
        assertEquals("NoSuchMethodError", reason());
        makeDue("a");
        smsThatSucceeds().dedupWindow(HOUR.multipliedBy(24)).build().recover();
        assertEquals(1, records(COMPLETED));
    }

    @ParameterizedTest
    @MethodSource("otherErrors")
    void anErrorThatDataOrTheNetworkCanCauseStopsNothing(Exception error) {
        schedule("a", "b");
        SmartLifecycle worker = smsThatThrows(error).build().work(1);
        worker.start();
        await(() -> errors.size() == 2);
        assertTrue(worker.isRunning());
    }

    @Test
    void aRequestThrowsALinkageErrorAndTakesABadQueryForNoAnswer() {
        assertThrows(NoSuchMethodError.class, () -> run("a", UNLINKED));
        assertEquals("operation_uncertain", run("b", MISSPELT).code());
        assertEquals(1, errors.size());
        assertInstanceOf(BadSqlGrammarException.class, errors.get(0));
    }

    private Response run(String key, Call.Send<Object, Object> send) {
        return sms(send).prepare(attempt -> { }).respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> { }).unknown(id -> { }).build().run("shop", key, BODY, null);
    }
}
