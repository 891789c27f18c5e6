package idem.internal.transactions;

import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Reports each call of {@code getTransaction} during a JPA transaction. Spring has no hook for one that only joins, but
 * its manager then asks the holder whether a transaction is active.
 */
final class WatchedHolder extends EntityManagerHolder {
    private final Runnable beforeJoin;

    private WatchedHolder(EntityManagerHolder original, Runnable beforeJoin) {
        super(original.getEntityManager());
        this.beforeJoin = beforeJoin;
        setSynchronizedWithTransaction(true);
        setTransactionActive(true);
        if (original.hasTimeout()) {
            setTimeoutInMillis(original.getDeadline().getTime() - System.currentTimeMillis());
        }
    }

    /**
     * Takes the place of a holder that the manager has bound, and will unbind with the transaction.
     *
     * @return false if that is of a subclass, which its manager needs
     */
    static boolean replace(JoinedEntities context, Runnable beforeJoin) {
        if (context.holder().getClass() != EntityManagerHolder.class) {
            return false;
        }
        TransactionSynchronizationManager.unbindResource(context.factory());
        TransactionSynchronizationManager.bindResource(context.factory(),
            new WatchedHolder(context.holder(), beforeJoin));
        return true;
    }

    @Override
    protected boolean isTransactionActive() {
        beforeJoin.run();
        return super.isTransactionActive();
    }
}
