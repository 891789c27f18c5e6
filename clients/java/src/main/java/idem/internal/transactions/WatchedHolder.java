package idem.internal.transactions;

import jakarta.persistence.EntityManager;
import jakarta.persistence.FindOption;
import jakarta.persistence.LockModeType;
import jakarta.persistence.RefreshOption;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/**
 * Reports what the application does with a JPA transaction and its EntityManager. Spring has no hook for a call of
 * {@code getTransaction} that only joins, but its manager then asks the holder whether a transaction is active.
 */
final class WatchedHolder extends EntityManagerHolder {
    interface Watcher {
        void beforeJoin();

        void beforeWrite();

        /** For a lock, which announces a change, and for access to the provider's own session, which hides one. */
        void beforePossibleWrite();
    }

    /** JPA's methods, and those that Hibernate's Session adds. */
    private static final Set<String> WRITES =
        Set.of("persist", "merge", "remove", "save", "saveOrUpdate", "update", "delete", "replicate");
    private static final Set<String> POSSIBLE_WRITES = Set.of("lock", "unwrap", "getDelegate");

    private final Watcher watcher;

    private WatchedHolder(EntityManagerHolder original, Watcher watcher) {
        super(watched(original.getEntityManager(), watcher));
        this.watcher = watcher;
        setSynchronizedWithTransaction(true);
        setTransactionActive(true);
        if (original.hasTimeout()) {
            setTimeoutInMillis(original.getDeadline().getTime() - System.currentTimeMillis());
        }
    }

    /**
     * Takes the place of the context's holder until {@link #restore}.
     *
     * @return false if that is of a subclass, which its manager needs
     */
    static boolean replace(JoinedEntities context, Watcher watcher) {
        if (context.holder().getClass() != EntityManagerHolder.class) {
            return false;
        }
        rebind(context.factory(), new WatchedHolder(context.holder(), watcher));
        return true;
    }

    static void restore(JoinedEntities context) {
        if (TransactionSynchronizationManager.getResource(context.factory()) instanceof WatchedHolder) {
            rebind(context.factory(), context.holder());
        }
    }

    @Override
    protected boolean isTransactionActive() {
        watcher.beforeJoin();
        return super.isTransactionActive();
    }

    private static void rebind(Object factory, EntityManagerHolder holder) {
        TransactionSynchronizationManager.unbindResource(factory);
        TransactionSynchronizationManager.bindResource(factory, holder);
    }

    private static EntityManager watched(EntityManager target, Watcher watcher) {
        InvocationHandler reporter = (proxy, method, arguments) -> {
            if (WRITES.contains(method.getName())) {
                watcher.beforeWrite();
            } else if (POSSIBLE_WRITES.contains(method.getName()) || hasLockMode(arguments)) {
                watcher.beforePossibleWrite();
            }
            return AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
        };
        ClassLoader loader = target.getClass().getClassLoader();
        Class<?>[] interfaces = ClassUtils.getAllInterfacesForClass(target.getClass(), loader);
        return (EntityManager) Proxy.newProxyInstance(loader, interfaces, reporter);
    }

    /** The methods of JPA 3.2 that take options get them in an array. Hibernate's LockMode is such an option too. */
    private static boolean hasLockMode(Object[] arguments) {
        return arguments != null && Stream.of(arguments).anyMatch(argument -> switch (argument) {
            case LockModeType mode -> mode != LockModeType.NONE;
            case FindOption[] options -> hasLockMode(options);
            case RefreshOption[] options -> hasLockMode(options);
            case Enum<?> mode when "org.hibernate.LockMode".equals(mode.getDeclaringClass().getName()) ->
                !"NONE".equals(mode.name());
            case null, default -> false;
        });
    }
}
