package idem.internal.transactions;

import java.util.List;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Has JPA treat a wrapped handler's services as if each still had a transaction of its own.
 *
 * <p>JPA is flushed where a service would have committed, so that SQL finds its rows and the response has generated
 * values. The persistence context is cleared where the service's own would have begun and ended. Otherwise the next
 * service would get an entity as it was loaded earlier, even under a lock, and a change that was never saved would be
 * written.
 *
 * <p>A clear inside a transaction of the application would lose its later changes. So there is none in a
 * TransactionTemplate, and none after a transaction has begun whose end can't be seen.
 */
final class ServiceBoundaries {
    private enum Place { HANDLER, SUPPORTING_SERVICE, SERVICE }

    private static final StackWalker STACK = StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

    private final JoinedEntities entities;
    private final TransactionStatus transaction;
    private Place place = Place.HANDLER;
    private boolean sharesEntities;
    /** Whether the outermost service that is running, or any that it has called, is not read-only. */
    private boolean writes;

    private ServiceBoundaries(JoinedEntities entities, TransactionStatus transaction) {
        this.entities = entities;
        this.transaction = transaction;
    }

    /** Null if the transaction is not JPA's. With open-in-view, services share entities without the wrapper too. */
    static ServiceBoundaries of(TransactionStatus transaction, boolean isOpenInView) {
        List<JoinedEntities> joined = EntityManagers.joined();
        if (joined.isEmpty()) {
            return null;
        }
        var boundaries = new ServiceBoundaries(joined.get(0), transaction);
        boundaries.sharesEntities = isOpenInView || !WatchedHolder.replace(joined.get(0), boundaries::beforeJoin);
        return boundaries;
    }

    Object aroundService(MethodInvocation call, TransactionAttribute declared, TransactionStatus status)
            throws Throwable {
        if (isInService()) {
            writes |= !declared.isReadOnly();
            return call.proceed();
        }
        if (declared.getPropagationBehavior() == TransactionDefinition.PROPAGATION_SUPPORTS) {
            return aroundSupportingService(call, declared, status);
        }
        boolean hasOwnEntities = wouldHaveOwnEntities();
        if (hasOwnEntities) {
            startAfresh();
        }
        writes = !declared.isReadOnly();
        Object result;
        try {
            result = hasOwnEntities && !writes
                ? entities.withoutAutoFlush(() -> proceedIn(Place.SERVICE, call))
                : proceedIn(Place.SERVICE, call);
        } catch (Throwable error) {
            endAfter(error, status, writes && !declared.rollbackOn(error), hasOwnEntities);
            throw error;
        }
        end(status, writes, hasOwnEntities);
        return result;
    }

    /** Outside a service, a query's results would be detached at once. */
    Object aroundQuery(MethodInvocation call) throws Throwable {
        if (place != Place.HANDLER || isInService() || !wouldHaveOwnEntities()) {
            return call.proceed();
        }
        startAfresh();
        Object result = proceedIn(Place.SUPPORTING_SERVICE, call);
        if (!sharesEntities) {
            startAfresh();
        }
        return result;
    }

    /** It would begin no transaction, so the services that it calls would commit. Its queries share their entities. */
    private Object aroundSupportingService(MethodInvocation call, TransactionAttribute declared,
            TransactionStatus status) throws Throwable {
        Object result = proceedIn(Place.SUPPORTING_SERVICE, call);
        boolean hasOwnEntities = place == Place.HANDLER && wouldHaveOwnEntities();
        end(status, hasOwnEntities || !declared.isReadOnly(), hasOwnEntities);
        return result;
    }

    /** Deals with the transactions that pass no proxy, unless the handler has returned. */
    private void beforeJoin() {
        if (sharesEntities || Callback.current() == null || isInService()) {
            return;
        }
        Class<?> caller = STACK.walk(frames -> classesOf(frames).dropWhile(ServiceBoundaries::isPartOfJoin)
            .findFirst().orElseThrow());
        if (caller == TransactionInterceptor.class || caller == CurrentTransaction.class) {
            return;
        }
        boolean isTemplate = caller == TransactionTemplate.class;
        if (openTemplates() == (isTemplate ? 1 : 0)) {
            startAfresh();
        }
        sharesEntities = !isTemplate;
    }

    private static boolean isPartOfJoin(Class<?> type) {
        Class<?> host = type.getNestHost();
        return host == ServiceBoundaries.class || host == WatchedHolder.class || host == TransactionAspectSupport.class
            || TransactionManager.class.isAssignableFrom(host);
    }

    private static long openTemplates() {
        return STACK.walk(frames -> classesOf(frames).filter(TransactionTemplate.class::equals).count());
    }

    private static Stream<Class<?>> classesOf(Stream<StackWalker.StackFrame> frames) {
        return frames.<Class<?>>map(StackWalker.StackFrame::getDeclaringClass)
            .takeWhile(type -> type != Transaction.class);
    }

    /** What an entity listener calls is part of the flush or query that runs it. */
    private boolean isInService() {
        return place == Place.SERVICE || JoinedEntities.isInEntityListener();
    }

    private boolean wouldHaveOwnEntities() {
        return !sharesEntities && openTemplates() == 0;
    }

    private Object proceedIn(Place inner, MethodInvocation call) throws Throwable {
        Place outer = moveTo(inner);
        try {
            return call.proceed();
        } finally {
            moveTo(outer);
        }
    }

    private Place moveTo(Place next) {
        Place previous = place;
        place = next;
        return previous;
    }

    /** Whatever is still managed here may have been changed in a template, so it is written. */
    private void startAfresh() {
        end(transaction, true, true);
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
