package idem.internal.web;

import idem.internal.transactions.EntityManagers;
import java.lang.reflect.Method;
import java.util.List;
import java.util.function.IntSupplier;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.util.ClassUtils;
import org.springframework.web.method.HandlerMethod;

/** Warns of a service that may rely on a transaction of its own, but joins that of a wrapped request. */
final class ServiceChecks {
    private enum Risk { DROPPED_WRITES, STALE_ENTITIES }

    private final HandlerMethod handler;
    private final Warnings warnings;
    private final IntSupplier currentIsolation;
    private final boolean isOpenInView;

    /** Call this before the request's transaction binds an EntityManager, which would look like open-in-view. */
    ServiceChecks(HandlerMethod handler, Warnings warnings, IntSupplier currentIsolation) {
        this.handler = handler;
        this.warnings = warnings;
        this.currentIsolation = currentIsolation;
        isOpenInView = EntityManagers.isAnyBound();
    }

    void before(Method service, TransactionDefinition declared) {
        Warnings.tryCheck(() -> {
            TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
            if (!status.hasTransaction() || status.isNewTransaction()) {
                return;
            }
            if (!declared.isReadOnly()) {
                checkRollback(service, status);
                checkEntities(service);
            }
            checkIsolation(service, declared.getIsolationLevel());
        });
    }

    private void checkRollback(Method service, TransactionStatus status) {
        if (status.isRollbackOnly()) {
            warn(Risk.DROPPED_WRITES, service, "in a transaction that can only roll back, so nothing that it writes "
                + "is kept. If the handler catches an exception of a @Transactional method, add that exception to "
                + "the method's noRollbackFor only if the method throws it before it changes anything, and it is no "
                + "database error. Otherwise the failed call's writes would be kept, and @Retryable would repeat "
                + "them, so let the request fail, or don't wrap this handler");
        }
    }

    /** Open-in-view shares entities without the wrapper too, and a method such as save derives nothing from a row. */
    private void checkEntities(Method service) {
        boolean isOfSpringData = service.getDeclaringClass().getName().startsWith("org.springframework.data.");
        if (!isOpenInView && !isOfSpringData && EntityManagers.hasManagedEntities()) {
            warn(List.of(Risk.STALE_ENTITIES, service), service, "while entities are managed. That is harmless "
                + "unless the service checks or changes a row that was already loaded. It does not read that row "
                + "again, even if it locks it, so it can overwrite a concurrent change. Load the row only in the "
                + "service, or first call EntityManager.clear(), which drops unsaved changes and ends lazy loading");
        }
    }

    /** PostgreSQL has no level below READ COMMITTED. Asking for the current one takes a round trip. */
    private void checkIsolation(Method service, int declared) {
        if (declared <= TransactionDefinition.ISOLATION_READ_COMMITTED || warnings.isSettled(subject(service))) {
            return;
        }
        if (currentIsolation.getAsInt() >= declared) {
            warnings.settle(subject(service));
        } else {
            warn(service, service, "at a weaker isolation level than it declares, so concurrent requests can both "
                + "pass its checks. Lock the rows that it reads. If it relies on the absence of a row, don't wrap "
                + "this handler");
        }
    }

    /** Controllers may inherit the same method. */
    private List<Object> subject(Object topic) {
        return List.of(handler.getBeanType(), handler.getMethod(), topic);
    }

    private void warn(Object topic, Method service, String text) {
        warnings.warnOnce(subject(topic), "the @Idempotent handler "
            + ClassUtils.getQualifiedMethodName(handler.getMethod(), handler.getBeanType())
            + " calls " + ClassUtils.getQualifiedMethodName(service) + " " + text);
    }
}
