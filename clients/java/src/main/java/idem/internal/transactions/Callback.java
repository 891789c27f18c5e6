package idem.internal.transactions;

import idem.Misuse;
import java.sql.Connection;
import java.util.Set;
import java.util.concurrent.Callable;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** One run of the application's code in a {@link Transaction}. It refuses a service that would go wrong by joining. */
public final class Callback {
    /** That of idem's transactions. Spring has another name, or none, while one of them is suspended. */
    static final String TRANSACTION_NAME = "idem";

    private static final ThreadLocal<Callback> RUNNING = new ThreadLocal<>();

    private final SharedState shared;
    private final TransactionStatus transaction;
    private final Set<DataSource> sources;      // those through which the transaction has got its connection
    private final boolean isAlwaysStrict;
    private boolean isWrappedHandler;
    private ServiceBoundaries boundaries;       // only in a wrapped handler with JPA
    private Integer isolation;
    private Misuse refusal;

    Callback(SharedState shared, TransactionStatus transaction, Set<DataSource> sources, boolean isAlwaysStrict) {
        this.shared = shared;
        this.transaction = transaction;
        this.sources = sources;
        this.isAlwaysStrict = isAlwaysStrict;
    }

    /** Declares that this thread's callback is a handler whose services were written to commit by themselves. */
    public static void wrapsHandler(boolean isOpenInView) {
        Callback callback = current();
        if (callback != null) {     // a mock of Idem has none
            callback.isWrappedHandler = true;
            callback.boundaries = ServiceBoundaries.open(callback.transaction, isOpenInView);
        }
    }

    /** Null outside a callback, and while its transaction is suspended. */
    static Callback current() {
        return TRANSACTION_NAME.equals(TransactionSynchronizationManager.getCurrentTransactionName())
            ? RUNNING.get() : null;
    }

    /** A refusal is thrown even if the application has caught it, or it could pass for an ordinary 4xx. */
    <T> T run(Callable<T> code) throws Exception {
        Callback outer = RUNNING.get();
        RUNNING.set(this);
        T result;
        try {
            result = code.call();
        } catch (Exception error) {
            throw refusal == null ? error : refusal;
        } finally {
            RUNNING.set(outer);
            if (boundaries != null) {
                boundaries.close();
            }
        }
        if (refusal != null) {
            throw refusal;
        }
        return result;
    }

    boolean runsOn(DataSource source) {
        return sources.contains(source);
    }

    boolean isAlwaysStrict() {
        return isAlwaysStrict;
    }

    /** After the run, whether JPA's remaining changes are to be written. */
    boolean leavesWrites() {
        return boundaries == null || boundaries.leavesWrites();
    }

    /** For a transactional method, once Spring has dealt with its propagation. */
    Object callService(MethodInvocation call, TransactionAttribute declared) throws Throwable {
        TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
        if (!status.hasTransaction() || status.isNewTransaction()) {    // it has another manager
            return call.proceed();
        }
        requireIsolation(call, declared.getIsolationLevel());
        // Any other callback fails at its commit, but a wrapped handler's 4xx is sent.
        if (isWrappedHandler && !declared.isReadOnly() && transaction.isRollbackOnly()) {
            throw refuse(call, "is called in a transaction that can only roll back, so nothing that it writes would "
                + "be kept. If it only reads, declare it readOnly. If the handler catches an exception of a "
                + "@Transactional method, add that exception to the method's noRollbackFor only if the method throws "
                + "it before it changes anything, and it is no database error. Otherwise the failed call's writes "
                + "would be kept, and @Retryable would repeat them, so let the request fail, or don't wrap this "
                + "handler");
        }
        return boundaries == null ? call.proceed() : boundaries.aroundService(call, declared, status);
    }

    /** For a repository's method that declares no transaction. */
    Object callQuery(MethodInvocation call) throws Throwable {
        return boundaries == null ? call.proceed() : boundaries.aroundQuery(call);
    }

    /** PostgreSQL has no level below READ COMMITTED. Asking for the current one takes a round trip. */
    private void requireIsolation(MethodInvocation call, int declared) {
        if (declared <= TransactionDefinition.ISOLATION_READ_COMMITTED) {
            return;
        }
        if (isolation == null) {
            isolation = shared.jdbc().execute(Connection::getTransactionIsolation);
        }
        if (isolation < declared) {
            throw refuse(call, "would join idem's transaction at a weaker isolation level than it declares, so "
                + "concurrent transactions could both pass its checks. Lock the rows that it reads, and remove its "
                + "isolation. If it relies on the absence of a row, use a unique constraint and ON CONFLICT");
        }
    }

    Misuse refuse(MethodInvocation call, String reason) {
        refusal = new Misuse(ClassUtils.getQualifiedMethodName(call.getMethod()) + " " + reason
            + "; see docs/existing-spring-service.md");
        return refusal;
    }
}
