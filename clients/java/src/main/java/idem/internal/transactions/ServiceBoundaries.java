package idem.internal.transactions;

import java.util.List;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Has JPA treat a wrapped handler's services as if each still had a transaction of its own.
 *
 * <p>JPA is flushed where a service would have committed, so that SQL finds its rows and the response has generated
 * values. Elsewhere it is not, so a change that was never saved is dropped. Without open-in-view, the persistence
 * context is also cleared where the service's own would have begun and ended. Otherwise the next service would get an
 * entity as it was loaded earlier, even under a lock.
 *
 * <p>No write that the application has asked for may be lost. So once it may have asked outside a service, all changes
 * are written. For the same reason, there is no clear in a TransactionTemplate, and none after a transaction has begun
 * whose end can't be seen.
 */
final class ServiceBoundaries implements WatchedHolder.Watcher, TransactionSynchronization {
    private enum Place { HANDLER, SUPPORTING_SERVICE, SERVICE }

    private interface Invocation {
        Object proceed() throws Throwable;
    }

    private static final String LOCK = "org.springframework.data.jpa.repository.Lock";

    private final JoinedEntities entities;
    private final TransactionStatus transaction;
    private final boolean isOpenInView;
    private Place place = Place.HANDLER;
    private boolean mayBeInManualTransaction;
    /** Whether the outermost service that is running, or anything that it has called, is not read-only. */
    private boolean serviceWrites;
    /** Whether a write may have been asked for outside a service, since the last clear. */
    private boolean handlerWrites;
    /** The transactional methods that have not come to {@link #aroundService}, such as those of a frozen proxy. */
    private int unseenServices;
    private boolean hasSuspendedAutoFlush;
    private boolean isClosed;

    private ServiceBoundaries(JoinedEntities entities, TransactionStatus transaction, boolean isOpenInView) {
        this.entities = entities;
        this.transaction = transaction;
        this.isOpenInView = isOpenInView;
    }

    /** Null if the transaction is not JPA's. With open-in-view, services share entities without the wrapper too. */
    static ServiceBoundaries open(TransactionStatus transaction, boolean isOpenInView) {
        List<JoinedEntities> joined = EntityManagers.joined();
        if (joined.isEmpty()) {
            return null;
        }
        var boundaries = new ServiceBoundaries(joined.getFirst(), transaction, isOpenInView);
        if (!WatchedHolder.replace(joined.getFirst(), boundaries)) {
            boundaries.loseSight();
        }
        TransactionSynchronizationManager.registerSynchronization(boundaries);
        boundaries.adjustAutoFlush();
        return boundaries;
    }

    /** The handler has ended. */
    void close() {
        WatchedHolder.restore(entities);
        isClosed = true;
        adjustAutoFlush();
    }

    /** Whether the commit has to flush. If not, any change that is left is one that nobody has saved. */
    boolean leavesWrites() {
        return hasWritesOutsideServices() || CommitListeners.mayWriteAtCommit();
    }

    Object aroundService(MethodInvocation call, TransactionAttribute declared, TransactionStatus status)
            throws Throwable {
        if (isInService()) {
            if (!declared.isReadOnly()) {
                beforeWrite();
            }
            return call.proceed();
        }
        unseenServices = Math.max(0, unseenServices - 1);
        if (declared.getPropagationBehavior() == TransactionDefinition.PROPAGATION_SUPPORTS) {
            return aroundSupportingService(call, declared, status);
        }
        boolean hasOwnEntities = wouldHaveOwnEntities();
        if (hasOwnEntities) {
            startAfresh();
        }
        var listeners = new CommitListeners();      // if there are any, they may still load lazily, so no clear follows
        serviceWrites = !declared.isReadOnly();
        Object result;
        try {
            result = proceedIn(Place.SERVICE, () -> proceedToCommit(call, status, listeners));
        } catch (Throwable error) {
            endAfter(error, status, serviceWrites && !declared.rollbackOn(error), hasOwnEntities && !listeners.exist());
            throw error;
        }
        end(status, serviceWrites, hasOwnEntities && !listeners.exist());
        return result;
    }

    /** Outside a service, a query's results would be detached at once. */
    Object aroundQuery(MethodInvocation call) throws Throwable {
        if (!isInService() && isOutermost(0) && MergedAnnotations.from(call.getMethod()).isPresent(LOCK)) {
            beforeOwnTransaction(false);    // a lock needs a transaction, so this handler relies on ours
            adjustAutoFlush();
        }
        if (place != Place.HANDLER || isInService() || !wouldHaveOwnEntities()) {
            return call.proceed();
        }
        startAfresh();
        Object result = proceedIn(Place.SUPPORTING_SERVICE, call::proceed);
        if (wouldHaveOwnEntities()) {
            startAfresh();
        }
        return result;
    }

    /** Deals with the transactions that pass no proxy. */
    @Override
    public void beforeJoin() {
        if (isInService()) {
            return;
        }
        Class<?> caller = Callers.ofJoin();
        if (caller == TransactionInterceptor.class) {
            unseenServices++;
        } else if (caller != CurrentTransaction.class) {
            beforeOwnTransaction(caller == TransactionTemplate.class);
        }
        adjustAutoFlush();
    }

    @Override
    public void beforeWrite() {
        if (place == Place.SERVICE) {
            serviceWrites = true;
        } else {
            handlerWrites = true;
        }
        adjustAutoFlush();
    }

    @Override
    public void beforePossibleWrite() {
        if (place != Place.SERVICE) {
            beforeWrite();
        }
    }

    /** A service with REQUIRES_NEW doesn't join. With open-in-view, it may rely on a flush of the entities it gets. */
    @Override
    public void suspend() {
        if (!isClosed && !isInService()) {
            unseenServices = Math.max(0, unseenServices - 1);
            beforeWrite();
        }
    }

    /** Without the wrapper, these listeners would run at the service's commit, and their changes would be written. */
    private Object proceedToCommit(MethodInvocation call, TransactionStatus status, CommitListeners listeners)
            throws Throwable {
        Object result = call.proceed();
        if (isOutermost(0) && !status.isRollbackOnly()) {
            listeners.runBeforeCommit();
        }
        return result;
    }

    /** It would begin no transaction, so the services that it calls would commit. Its queries share their entities. */
    private Object aroundSupportingService(MethodInvocation call, TransactionAttribute declared,
            TransactionStatus status) throws Throwable {
        Object result = proceedIn(Place.SUPPORTING_SERVICE, call::proceed);
        end(status, !declared.isReadOnly(), false);
        if (place == Place.HANDLER && wouldHaveOwnEntities()) {
            startAfresh();
        }
        return result;
    }

    private void beforeOwnTransaction(boolean isTemplate) {
        if (!isOpenInView && Callback.current() != null && isOutermost(isTemplate ? 1 : 0)) {
            startAfresh();
        }
        handlerWrites = true;
        if (!isTemplate) {
            loseSight();
        }
    }

    /** From here on, a transaction of the application may be open at any time. */
    private void loseSight() {
        mayBeInManualTransaction = true;
        handlerWrites = true;
    }

    /** What an entity listener calls is part of the flush or query that runs it. */
    private boolean isInService() {
        return place == Place.SERVICE || JoinedEntities.isInEntityListener();
    }

    private boolean wouldHaveOwnEntities() {
        return !isOpenInView && isOutermost(0);
    }

    /** Whether no transaction of the application can be open, apart from so many templates. */
    private boolean isOutermost(int templates) {
        return !mayBeInManualTransaction && unseenServices == 0 && Callers.openTemplates() == templates;
    }

    private boolean hasWritesOutsideServices() {
        return handlerWrites || unseenServices > 0;
    }

    /** A query may flush only what is to be written anyway. */
    private void adjustAutoFlush() {
        boolean suspends = !isClosed && !hasWritesOutsideServices() && !(place == Place.SERVICE && serviceWrites);
        if (suspends && !hasSuspendedAutoFlush && entities.hasAutoFlush()) {
            entities.setAutoFlush(false);
            hasSuspendedAutoFlush = true;
        } else if (!suspends && hasSuspendedAutoFlush) {
            entities.setAutoFlush(true);
            hasSuspendedAutoFlush = false;
        }
    }

    private Object proceedIn(Place inner, Invocation invocation) throws Throwable {
        Place outer = moveTo(inner);
        try {
            return invocation.proceed();
        } finally {
            moveTo(outer);
        }
    }

    private Place moveTo(Place next) {
        Place previous = place;
        place = next;
        adjustAutoFlush();
        return previous;
    }

    private void startAfresh() {
        if (!transaction.isRollbackOnly()) {
            if (hasWritesOutsideServices()) {
                entities.flush();
            }
            entities.enforceOptimisticLocks();
        }
        entities.clear();
        handlerWrites = false;
        adjustAutoFlush();
    }

    /** As in Spring, a failure to write takes the place of the service's exception. */
    private void endAfter(Throwable error, TransactionStatus status, boolean commits, boolean clears) {
        try {
            end(status, commits, clears);
        } catch (RuntimeException failure) {
            failure.addSuppressed(error);
            throw failure;
        }
    }

    private void end(TransactionStatus status, boolean commits, boolean clears) {
        boolean flushes = commits && !status.isRollbackOnly();
        if (flushes && clears) {
            entities.flushAndClear();
        } else if (flushes) {
            entities.flush();
        } else if (clears) {
            entities.clear();
        }
    }
}
