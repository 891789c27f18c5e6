package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** Recovery at an interrupt, and at the end of the application. */
class StoppingTest extends CallCase {
    private final AnnotationConfigApplicationContext application = new AnnotationConfigApplicationContext();

    @Test
    void shutdownNowCutsOffOnlyThePresentCall() throws Exception {
        schedule("a", "b", "c");
        ExecutorService executor = Executors.newSingleThreadExecutor();
        Future<Boolean> isInterrupted = executor.submit(() -> {
            smsThatWaits().build().recover();
            return Thread.currentThread().isInterrupted();
        });
        await(() -> !sent.isEmpty());
        executor.shutdownNow();
        assertTrue(isInterrupted.get());
        assertEquals(1, records("state = 'UNKNOWN' AND unknown_reason = 'InterruptedException'"));
        assertEquals(2, records(DUE + " AND unknown_reason IS NULL"));
    }

    @Test
    void anInterruptWhileAResultIsStoredDoesNotLoseIt() {
        schedule("a", "b");
        var failed = new AtomicBoolean();
        observer = event -> {
            if (event.contains("idem_end_request") && !failed.getAndSet(true)) {
                Thread.currentThread().interrupt();
                throw outage();
            }
        };
        smsThatSucceeds().build().recover();
        assertTrue(Thread.interrupted());
        assertEquals(List.of("a"), sent);
        assertEquals(1, records(COMPLETED));
    }

    @Test
    void aCallThatIsClaimedAtTheInterruptStaysDue() {
        schedule("a");
        observer = event -> {
            if (event.contains("idem_confirm")) {
                Thread.currentThread().interrupt();
            }
        };
        smsThatSucceeds().build().recover();
        assertTrue(Thread.interrupted());
        assertEquals(List.of(), sent);
        assertEquals(1, records(DUE + " AND lease_expires_at <= now()"));
        assertEquals(1, records("unknown_at IS NULL AND unknown_reason IS NULL"));
    }

    @Test
    void reconcileStoresItsAnswerAndEndsAtAnInterrupt() {
        schedule("a", "b");
        Call<Object, Object> call = sms((attempt, left) -> null).build();
        call.recover();
        makeDue("a");
        makeDue("b");
        call.reconcile(attempt -> {
            Thread.currentThread().interrupt();
            return true;
        });
        assertTrue(Thread.interrupted());
        assertEquals(1, records(COMPLETED));
    }

    /** With virtual threads, Spring Boot uses SimpleAsyncTaskScheduler, which waits for no job. */
    @ParameterizedTest
    @ValueSource(strings = {"pool", "thread for each run", "bean", "by hand"})
    void closingTheContextFinishesThePresentCallBeforeAnyBeanIsDestroyed(String way) throws InterruptedException {
        schedule("a", "b");
        Call<Object, Object> call = smsThatWaits().build();
        var completedAtTheEnd = new CompletableFuture<Integer>();
        prepareApplication();
        application.registerBean(DisposableBean.class, () -> () -> completedAtTheEnd.complete(records(COMPLETED)));
        start(way, call);
        await(() -> !sent.isEmpty());

        var closer = new Thread(application::close);
        closer.start();
        await(() -> completedAtTheEnd.isDone() || own.shared().shutdown().hasBegun()
            && closer.getState() == Thread.State.TIMED_WAITING);
        answer.countDown();
        closer.join();
        assertEquals(1, completedAtTheEnd.join());
        assertEquals(List.of("a"), sent);
        assertEquals(1, records(DUE));
    }

    @Test
    void noCallBeginsOnceTheContextBeginsToClose() {
        schedule("a");
        Call<Object, Object> call = smsThatSucceeds().build();
        prepareApplication();
        application.addApplicationListener(event -> {
            if (event instanceof ContextClosedEvent) {
                CompletableFuture.runAsync(call::recover).join();
            }
        });
        application.refresh();
        application.close();
        assertEquals(List.of(), sent);
    }

    @Test
    void butABeanThatIsDestroyedMayRecoverAndReconcile() {
        schedule("unknown");
        sms((attempt, left) -> null).build().recover();
        makeDue("unknown");
        schedule("due");
        Call<Object, Object> call = smsThatSucceeds().build();
        prepareApplication();
        application.registerBean(DisposableBean.class, () -> () -> {
            call.recover();
            call.reconcile(attempt -> true);
        });
        application.refresh();
        application.close();
        assertEquals(List.of("unknown", "due"), sent);
        assertEquals(2, records(COMPLETED));
    }

    @Test
    void aRunEndsIfItsOwnCallClosesTheContext() {
        schedule("a", "b");
        prepareApplication();
        application.refresh();
        sms((attempt, left) -> {
            application.close();
            return true;
        }).build().recover();
        assertEquals(List.of("a"), sent);
    }

    @Test
    void closingAChildContextEndsNothingAndAStoppedContextStartsAgain() {
        prepareApplication();
        start("bean", smsThatSucceeds().build());
        var child = new AnnotationConfigApplicationContext();
        child.setParent(application);
        child.register(IdemAutoConfiguration.class);
        child.refresh();
        child.close();
        application.stop();
        schedule("a");
        application.start();
        awaitRecords(1, COMPLETED);
        application.close();
    }

    @Test
    void withoutSpringBootClosingIdemWaitsForTheCall() throws InterruptedException {
        schedule("a", "b");
        smsThatWaits().build().work(1).start();
        await(() -> !sent.isEmpty());
        var closer = new Thread(own::close);
        closer.start();
        await(() -> closer.getState() == Thread.State.TIMED_WAITING);
        answer.countDown();
        closer.join();
        assertEquals(1, records(COMPLETED));
    }

    private void prepareApplication() {
        application.registerBean(Idem.class, () -> own);
        application.register(IdemAutoConfiguration.class);
    }

    private void start(String way, Call<Object, Object> call) {
        switch (way) {
            case "pool" -> {
                application.registerBean(ThreadPoolTaskScheduler.class);
                application.refresh();
                application.getBean(ThreadPoolTaskScheduler.class).scheduleAtFixedRate(call::recover, HOUR);
            }
            case "thread for each run" -> {
                application.registerBean(SimpleAsyncTaskScheduler.class);
                application.refresh();
                application.getBean(SimpleAsyncTaskScheduler.class).scheduleAtFixedRate(call::recover, HOUR);
            }
            case "bean" -> {
                application.registerBean("worker", SmartLifecycle.class, () -> call.work(1));
                application.refresh();
            }
            default -> {
                application.refresh();
                call.work(1).start();
            }
        }
    }
}
