package idem.internal.transactions;

import idem.Misuse;
import java.util.ArrayDeque;
import java.util.Deque;
import org.springframework.core.Ordered;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.support.TransactionSynchronization;

/**
 * Follows a transaction from its commit or rollback to the end of its hooks. To Spring it is still open then, so a
 * service can join it, and Spring only logs what a {@code @TransactionalEventListener} throws there.
 */
final class Ending implements TransactionSynchronization {
    /** Those whose hooks this thread is running, the innermost first. */
    private static final ThreadLocal<Deque<Ending>> UNDER_WAY = ThreadLocal.withInitial(ArrayDeque::new);

    private final TransactionExecution transaction;
    private final Object connectionHolder;
    private Misuse refusal;

    Ending(TransactionExecution transaction, Object connectionHolder) {
        this.transaction = transaction;
        this.connectionHolder = connectionHolder;
    }

    static boolean isUnderWayOn(Object connectionHolder) {
        return underWay().stream().anyMatch(ending -> connectionHolder.equals(ending.connectionHolder));
    }

    /** Does nothing outside a hook. {@link #finish} throws the same again. */
    static void refuseInHook(String subject) {
        Ending innermost = underWay().peek();
        if (innermost != null) {
            innermost.refusal = new Misuse(subject + " was not written, because its transaction had already ended. "
                + "If that has committed, its rows are stored without it. Use a plain @EventListener in place of a "
                + "@TransactionalEventListener, or give that @Transactional(propagation = REQUIRES_NEW)");
            throw innermost.refusal;
        }
    }

    /** After all hooks. What this throws reaches the caller of the commit. */
    static void finish(TransactionExecution transaction) {
        Misuse refusal = null;
        Deque<Ending> endings = underWay();
        while (!endings.isEmpty() && endings.peek().transaction.equals(transaction)) {      // one for each Idem
            Ending ending = endings.pop();
            refusal = refusal == null ? ending.refusal : refusal;
        }
        if (refusal != null) {
            throw refusal;
        }
    }

    @Override
    public int getOrder() {
        return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void afterCommit() {
        underWay().push(this);
    }

    @Override
    public void afterCompletion(int status) {
        if (!underWay().contains(this)) {
            underWay().push(this);
        }
    }

    /** A manager does not tell its listeners of the end after every kind of failure. */
    private static Deque<Ending> underWay() {
        Deque<Ending> endings = UNDER_WAY.get();
        endings.removeIf(ending -> ending.transaction.isCompleted());
        return endings;
    }
}
