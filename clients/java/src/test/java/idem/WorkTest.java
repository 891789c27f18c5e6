package idem;

import static idem.ApplicationCase.await;
import static idem.ApplicationCase.awaitLog;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.common.Fault;
import idem.internal.requests.Answer;
import idem.internal.requests.AnswerStore;
import idem.internal.requests.CallPlan;
import idem.internal.requests.Owner;
import java.io.IOException;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.springframework.context.SmartLifecycle;

/** The worker, as it is started and stopped by hand. */
class WorkTest extends CallCase {
    @Test
    void callsRunSideBySideWithoutAConnectionAndAStopFinishesThem() {
        schedule("a", "b", "c", "d", "e");
        SmartLifecycle worker = smsThatWaits().build().work(3);
        worker.start();
        worker.start();
        await(() -> sent.size() == 3 && borrowed.get() == 0);

        var stopped = new CompletableFuture<Integer>();
        worker.stop(() -> stopped.complete(records(COMPLETED)));
        assertFalse(worker.isRunning());
        answer.countDown();
        assertEquals(3, stopped.join());
        assertEquals(2, records(DUE + " AND unknown_reason IS NULL"));

        worker.start();
        awaitRecords(5, COMPLETED);
        worker.stop();
        assertEquals(List.of("a", "b", "c", "d", "e"), sent.stream().sorted().toList());
        await(() -> Thread.getAllStackTraces().keySet().stream().noneMatch(one -> one.getName().contains("idem-sms")));
    }

    @Test
    void aSlotIsFilledOnlyWhenItIsFree() {
        schedule("a", "b", "c", "d", "e", "f");
        var most = new AtomicInteger();
        sms((attempt, left) -> {
            await(() -> sent.size() >= 2);
            Thread.sleep(50);
            return most.accumulateAndGet(records("state = 'IN_PROGRESS' AND call_started_at IS NOT NULL"), Math::max);
        }).build().work(2).start();
        awaitRecords(6, COMPLETED);
        assertEquals(2, most.get());
        assertThrows(IllegalArgumentException.class, () -> smsThatSucceeds().build().work(0));
    }

    @Test
    void itKeepsTheProgramAliveWhoeverStartsIt() {
        var isDaemon = new CompletableFuture<Boolean>();
        observer = event -> isDaemon.complete(Thread.currentThread().isDaemon());
        var starter = new Thread(smsThatSucceeds().build().work(1)::start);
        starter.setDaemon(true);
        starter.start();
        assertFalse(isDaemon.join());
    }

    @Test
    void itOutlastsAnOutageOfTheDatabase() {
        schedule("a", "b");
        smsThatWaits().build().work(3).start();
        await(() -> sent.size() == 2);
        awaitLog(() -> {
            observer = event -> {
                throw outage();
            };
            answer.countDown();
        }, "(?s)(?=.*sms [-0-9a-f]+: 08006; trying again)(?=.*sms: 08006; trying again)");
        observer = event -> { };
        schedule("c");
        awaitRecords(3, COMPLETED);
        assertEquals(3, sent.size());
    }

    @Test
    void storingGoesOnBeyondItsTimeOnlyWhileTheWorkerRuns() {
        var plan = new CallPlan<>("sms", Attempt.withContext(Object.class), null, HOUR, HOUR, HOUR,
            null, null, null, null, null, false, false);
        var attempt = new Attempt<>(new Owner("shop", "a", 1, UUID.randomUUID(), null), Object.class);
        var tries = new AtomicInteger();
        observer = event -> {
            tries.incrementAndGet();
            Thread.currentThread().interrupt();     // it cuts the pause short
            throw outage();
        };
        var store = AnswerStore.forRecovery(own.shared(), plan, Duration.ZERO, () -> tries.get() < 4);
        assertThrows(RuntimeException.class, () -> store.run(attempt, Answer.of(true), transaction -> 1));
        assertEquals(4, tries.get());
    }

    @Test
    void anOutageOfTheProviderSlowsItDown() {
        schedule("a", "b", "c", "d", "e", "f");
        var times = new long[7];
        Call<Object, Object> call = sms((attempt, left) -> {
            times[sent.size()] = System.nanoTime();
            return sent.size() > 3 ? true : null;
        }).build();
        awaitLog(call.work(1)::start, "slowing down");
        awaitRecords(3, COMPLETED);
        assertTrue(times[4] - times[3] >= Duration.ofSeconds(1).toNanos());
    }

    @Test
    void callsThatFailAgainDoNotSlowItDown() {
        schedule("a");
        SmartLifecycle worker = smsThatThrows(new NotSent(Duration.ZERO)).build().work(1);
        String log = logOf(() -> {
            worker.start();
            await(() -> sent.size() > 5);
            worker.stop();
        });
        assertFalse(log.contains("slowing down"));
    }

    @Test
    void theBackoffGrowsToTenMinutesButAnExplicitDelayDoesNot() throws SQLException {
        schedule("a");
        asOwner("UPDATE idem.idempotency SET unknown_at = now() - interval '1 hour'");
        workOnce(new NotSent());
        assertDelay(Duration.ofMinutes(10));
        makeDue("a");
        workOnce(new NotSent(Duration.ofMinutes(2)));
        assertDelay(Duration.ofMinutes(2));
    }

    @Test
    void itAsksAtItsStartAndReportsWhatAskThrows() {
        leaveUnknown("a", "b", "c");
        var failure = new IOException("secret");
        var asked = new AtomicInteger();
        SmartLifecycle worker = smsThatSucceeds().build().work(1, attempt -> {
            if (asked.incrementAndGet() == 1) {
                throw failure;
            }
            answer.await();
            return true;
        });
        String log = logOf(() -> {
            worker.start();
            await(() -> asked.get() == 2);
        });
        assertFalse(log.contains("secret"));
        assertEquals(List.of(failure), errors);

        schedule("d");      // beside the question that is open
        awaitRecords(1, COMPLETED);
        worker.stop(() -> { });
        answer.countDown();
        worker.stop();
        assertEquals(2, records(COMPLETED));
        assertEquals(2, asked.get());
    }

    @Test
    void inACopyItWaitsForIdemResumeWhileRecoverFails() throws SQLException {
        leaveUnknown("a");
        schedule("b", "c");
        sent.clear();
        Call<Object, Object> call = smsThatSucceeds().build();
        SmartLifecycle worker = call.work(1, attempt -> sent.add("ask"));
        asOwner("UPDATE idem.paused SET reason = 'restored copy'");
        try {
            String log = logOf(() -> {
                worker.start();
                awaitLooks(4);
            });
            assertEquals(List.of(), sent);
            assertEquals(1, log.lines().filter(line -> line.contains("is a copy")).count(), log);
            assertContains(log, "sms makes no call: this database is a copy (restored copy)");
            assertContains(log, "only at their end run SELECT idem_resume()");

            var refused = assertThrows(IllegalStateException.class, call::recover);
            assertContains(refused.getSuppressed()[0].getMessage(), "this database is a copy (restored copy)");
            assertEquals(List.of(), sent);
            jdbc.execute("SELECT idem_resume()");
            awaitRecords(2, COMPLETED + " AND idempotency_key <> 'a'");
        } finally {
            asOwner("DELETE FROM idem.paused; INSERT INTO idem.paused (reason) VALUES ('tests')");
        }
    }

    @Test
    void cancelExplainsOnceThatItWaitsForARecovery() throws SQLException {
        schedule("a");
        Call<Object, Object> call = smsThatSucceeds().build();
        Runnable failToCancel = () -> assertEquals("55P03", Fault.sqlState(assertThrows(RuntimeException.class,
            () -> own.shared().transaction().run(transaction -> call.cancel("shop", "a")))));
        asOwner("SELECT idem_pause(reason => 'restored from a backup')");
        try {
            assertContains(logOf(failToCancel::run), "cancel of sms fails with 55P03 while the database is paused");
            assertEquals("", logOf(failToCancel::run));
        } finally {
            asOwner("DELETE FROM idem.paused WHERE reason = 'operator'");
        }
    }

    @Test
    void aRecordWhoseClaimFailsBlocksNoOther() throws SQLException {
        schedule("a", "b");
        asOwner("UPDATE idem.idempotency SET context = '{\"number\": \"x\"}' WHERE idempotency_key = 'a'");
        record Phone(int number) { }
        own.call("sms", Phone.class).namespace(null).timeout(HOUR).send((attempt, left) -> true).build()
            .work(1).start();
        awaitRecords(1, COMPLETED);
        awaitLooks(2);
        assertEquals(1, errors.size());
    }

    @Test
    void afterAFaultOfTheDeploymentItWaits() throws InterruptedException {
        schedule("a", "b");
        SmartLifecycle worker = smsThatSucceeds().settle((attempt, result) -> own.shared().jdbc().execute("TABLE gone"))
            .build().work(1);
        awaitLog(worker::start, "\"gone\" does not exist; waiting for a repair");
        Thread.sleep(300);      // only a wrong worker does anything meanwhile
        assertTrue(worker.isRunning());
        worker.stop();
        assertEquals(List.of("a"), sent);
        assertEquals(List.of("42P01"), errors.stream().map(Fault::sqlState).toList());
    }

    private void workOnce(NotSent failure) {
        sent.clear();
        SmartLifecycle worker = smsThatThrows(failure).backoff(Duration.ofMinutes(1)).build().work(1);
        worker.start();
        await(() -> !sent.isEmpty());
        worker.stop();
    }
}
