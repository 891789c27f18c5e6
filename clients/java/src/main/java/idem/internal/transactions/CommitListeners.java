package idem.internal.transactions;

import java.util.List;
import java.util.Set;
import org.springframework.transaction.support.ResourceHolderSynchronization;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** The synchronizations that a service registers for its commit, and which may use its entities. */
final class CommitListeners {
    /** Spring registers one object of this package for each event and {@code @TransactionalEventListener}. */
    private static final String EVENT_LISTENERS = "org.springframework.transaction.event";

    private final Set<TransactionSynchronization> earlier =
        Set.copyOf(TransactionSynchronizationManager.getSynchronizations());

    /** Whether any synchronization of the transaction could still change an entity. */
    static boolean mayWriteAtCommit() {
        return TransactionSynchronizationManager.getSynchronizations().stream()
            .filter(one -> !(one instanceof ResourceHolderSynchronization))
            .map(one -> ClassUtils.getMethod(one.getClass(), "beforeCommit", boolean.class))
            .anyMatch(method -> method.getDeclaringClass() != TransactionSynchronization.class);
    }

    /** Whether any has been registered since this object was made. */
    boolean exist() {
        return !earlier.containsAll(TransactionSynchronizationManager.getSynchronizations());
    }

    /** Runs the new event listeners of the phase BEFORE_COMMIT, and keeps the real commit from running them again. */
    void runBeforeCommit() {
        List<TransactionSynchronization> all = TransactionSynchronizationManager.getSynchronizations();
        List<TransactionSynchronization> due = all.stream().filter(this::isNewEventListener).toList();
        if (due.isEmpty()) {
            return;
        }
        TransactionSynchronizationManager.clearSynchronization();
        TransactionSynchronizationManager.initSynchronization();
        for (TransactionSynchronization one : all) {
            TransactionSynchronizationManager.registerSynchronization(
                isNewEventListener(one) ? new AfterCompletionOf(one) : one);
        }
        due.forEach(listener -> listener.beforeCommit(false));
    }

    private boolean isNewEventListener(TransactionSynchronization one) {
        return EVENT_LISTENERS.equals(one.getClass().getPackageName()) && !earlier.contains(one);
    }

    /** Spring runs the listeners of all other phases in afterCompletion. */
    private record AfterCompletionOf(TransactionSynchronization listener) implements TransactionSynchronization {
        @Override
        public int getOrder() {
            return listener.getOrder();
        }

        @Override
        public void afterCompletion(int status) {
            listener.afterCompletion(status);
        }
    }
}
