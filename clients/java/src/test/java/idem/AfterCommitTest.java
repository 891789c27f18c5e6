package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** An event or a call that comes too late for its transaction fails the caller, although Spring would only log it. */
class AfterCommitTest extends ListenerCase {
    private static final String ADVICE = "plain @EventListener";

    record Committed(Runnable reaction) { }

    record RolledBack(Runnable reaction) { }

    static class Reactions {
        @TransactionalEventListener
        void on(Committed event) {
            event.reaction().run();
        }

        @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK)
        void on(RolledBack event) {
            event.reaction().run();
        }
    }

    @BeforeEach
    void listen() {
        launch(Reactions.class);
    }

    @Test
    void emitFailsTheCommitAndTheNextTransactionIsUnaffected() {
        assertRefused(ADVICE, () -> commitAndThen(AfterCommitTest::emit));
        assertEquals(List.of(1, 0), List.of(count("effect"), count("idem.outbox")));
        inTransaction(AfterCommitTest::emit);
        assertEquals(1, count("idem.outbox"));
    }

    @Test
    void soDoesSchedule() {
        Call<Object, Boolean> sms = idem.call("sms", Object.class).timeout(Duration.ofMinutes(1))
            .send((attempt, left) -> true).build();
        assertRefused(ADVICE, () -> commitAndThen(() -> sms.schedule("shop", "a", null)));
        assertEquals(0, count("idem.idempotency"));
    }

    @Test
    void alsoInAServiceThatJoinsTheFinishedTransaction() {
        assertRefused(ADVICE, () -> commitAndThen(() -> inTransaction(AfterCommitTest::emit)));
        assertEquals(0, count("idem.outbox"));
    }

    @Test
    void alsoInARequest() {
        assertRefused(ADVICE, () -> idem.once("order", 1, "k", BODY, id -> {
            application.publishEvent(new Committed(AfterCommitTest::emit));
            return CREATED;
        }));
    }

    @Test
    void alsoAfterARollback() {
        assertRefused(ADVICE, () -> transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(status -> {
            application.publishEvent(new RolledBack(AfterCommitTest::emit));
            status.setRollbackOnly();
            return null;
        }));
    }

    @Test
    void alsoIfAHookHasCaughtIt() {
        assertRefused(ADVICE, () -> inTransaction(
            () -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    assertRefused(ADVICE, AfterCommitTest::emit);
                }
            })));
    }

    @Test
    void aListenerWithItsOwnTransactionMayEmit() {
        commitAndThen(() -> transactions(TransactionDefinition.PROPAGATION_REQUIRES_NEW).execute(_ -> emit()));
        assertEquals(1, count("idem.outbox"));
    }

    @Test
    void anOuterTransactionMayEmitAfterAnInnerOneHasCommitted() {
        inTransaction(() -> {
            transactions(TransactionDefinition.PROPAGATION_REQUIRES_NEW).execute(_ -> emit());
            emit();
        });
        assertEquals(2, count("idem.outbox"));
    }

    @Test
    void anotherFailureOfAListenerIsStillOnlyLogged() {
        commitAndThen(() -> Integer.parseInt("no number"));
        assertEquals(1, count("effect"));
    }

    private void commitAndThen(Runnable reaction) {
        inTransaction(() -> {
            write("order", "a");
            application.publishEvent(new Committed(reaction));
        });
    }

    private static void inTransaction(Runnable work) {
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(_ -> work.run());
    }

    private static UUID emit() {
        return idem.emit("t", 1, "placed", "{}");
    }
}
