package idem.internal.transactions;

import java.util.ArrayList;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.SimpleConnectionHandle;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Tells whether this thread's statements on a data source belong to a transaction that is still to commit. */
final class CurrentTransaction implements TransactionExecutionListener {
    private static final TransactionDefinition MANDATORY =
        new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_MANDATORY);

    private final DataSource dataSource;
    private final PlatformTransactionManager manager;

    private CurrentTransaction(DataSource dataSource, PlatformTransactionManager manager) {
        this.dataSource = dataSource;
        this.manager = manager;
    }

    static CurrentTransaction of(DataSource dataSource, PlatformTransactionManager manager) {
        var current = new CurrentTransaction(dataSource, manager);
        if (manager instanceof ConfigurableTransactionManager configurable) {
            configurable.addListener(current);
        }
        return current;
    }

    void close() {
        if (manager instanceof ConfigurableTransactionManager configurable) {
            var others = new ArrayList<>(configurable.getTransactionExecutionListeners());
            others.remove(this);
            configurable.setTransactionExecutionListeners(others);
        }
    }

    /** Spring also binds a connection that was merely used during a transaction of another data source. */
    boolean isOpen() {
        return TransactionSynchronizationManager.isActualTransactionActive()
            && TransactionSynchronizationManager.isSynchronizationActive()      // not so in afterCompletion
            && TransactionSynchronizationManager.getResource(dataSource) instanceof ConnectionHolder holder
            && !Ending.isUnderWayOn(holder) && (isOpenIn(manager) || isOpenInAnotherManager(holder));
    }

    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
        if (failure == null && !transaction.isNested() && TransactionSynchronizationManager.isSynchronizationActive()) {
            TransactionSynchronizationManager.registerSynchronization(
                new Ending(transaction, TransactionSynchronizationManager.getResource(dataSource)));
        }
    }

    @Override
    public void afterCommit(TransactionExecution transaction, Throwable failure) {
        Ending.finish(transaction);
    }

    @Override
    public void afterRollback(TransactionExecution transaction, Throwable failure) {
        Ending.finish(transaction);
    }

    /** An application may have both JDBC's and JPA's, which binds a handle of its own. */
    private boolean isOpenInAnotherManager(ConnectionHolder holder) {
        return isOpenIn(new DataSourceTransactionManager(dataSource))
            || !(holder.getConnectionHandle() instanceof SimpleConnectionHandle);
    }

    private static boolean isOpenIn(PlatformTransactionManager candidate) {
        try {
            candidate.getTransaction(MANDATORY);
            return true;
        } catch (IllegalTransactionStateException none) {
            return false;
        }
    }
}
