package idem.internal.transactions;

import jakarta.persistence.EntityManager;
import jakarta.persistence.FlushModeType;
import jakarta.persistence.LockModeType;
import java.util.List;
import org.hibernate.LockMode;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.DefaultJpaDialect;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.EntityManagerProxy;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A persistence context that takes part in this thread's transaction. Use this class only if JPA is present. */
record JoinedEntities(Object factory, EntityManagerHolder holder) {
    static List<JoinedEntities> all() {
        return TransactionSynchronizationManager.getResourceMap().entrySet().stream()
            .filter(bound -> bound.getValue() instanceof EntityManagerHolder)
            .map(bound -> new JoinedEntities(bound.getKey(), (EntityManagerHolder) bound.getValue()))
            .filter(JoinedEntities::isJoined).toList();
    }

    /**
     * Hibernate can't flush in the middle of its own work. Its session tells of a flush and of a cascade, but not that
     * it is calling a listener before or after {@code persist}, so only the stack shows all listeners.
     */
    static boolean isInEntityListener() {
        return StackWalker.getInstance().walk(
            frames -> frames.anyMatch(frame -> frame.getClassName().startsWith("org.hibernate.event.")));
    }

    void flush() {
        translating(entities()::flush);
    }

    /** Does what a commit would do to the entities. */
    void flushAndClear() {
        flush();
        enforceOptimisticLocks();
        clear();
    }

    /** This has to precede a clear. */
    void enforceOptimisticLocks() {
        if (EntityManagers.HAS_HIBERNATE) {
            translating(() -> OptimisticLocks.enforce(entities()));
        }
    }

    void clear() {
        entities().clear();
    }

    /** Whether a query first writes the changes that concern it. */
    boolean hasAutoFlush() {
        return entities().getFlushMode() == FlushModeType.AUTO;
    }

    void setAutoFlush(boolean isOn) {
        entities().setFlushMode(isOn ? FlushModeType.AUTO : FlushModeType.COMMIT);
    }

    /** Open-in-view binds a proxy of Spring's, which says no although its target is in the transaction. */
    private boolean isJoined() {
        EntityManager target = entities() instanceof EntityManagerProxy proxy
            ? proxy.getTargetEntityManager() : entities();
        return target.isJoinedToTransaction();
    }

    private EntityManager entities() {
        return holder.getEntityManager();
    }

    /** Throws the DataAccessException that the commit would throw, since that is what the application catches. */
    private void translating(Runnable action) {
        try {
            action.run();
        } catch (RuntimeException error) {
            JpaDialect dialect = factory instanceof EntityManagerFactoryInfo info ? info.getJpaDialect() : null;
            throw DataAccessUtils.translateIfNecessary(error, dialect == null ? new DefaultJpaDialect() : dialect);
        }
    }

    /** A class of its own, since Hibernate may be absent. */
    private static final class OptimisticLocks {
        /** Hibernate checks them at the commit, but skips an entity that is detached by then. So this locks the row. */
        static void enforce(EntityManager entities) {
            if (!(entities.getDelegate() instanceof SessionImplementor session)) {
                return;
            }
            for (var managed : session.getPersistenceContext().reentrantSafeEntityEntries()) {
                LockMode held = managed.getValue().getLockMode();
                if (held == LockMode.OPTIMISTIC) {
                    entities.lock(managed.getKey(), LockModeType.PESSIMISTIC_READ);
                } else if (held == LockMode.OPTIMISTIC_FORCE_INCREMENT) {
                    entities.lock(managed.getKey(), LockModeType.PESSIMISTIC_FORCE_INCREMENT);
                }
            }
        }
    }
}
