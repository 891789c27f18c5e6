package idem.internal.transactions;

import jakarta.persistence.EntityManager;
import jakarta.persistence.PersistenceException;
import java.util.Comparator;
import java.util.List;
import org.apache.commons.logging.LogFactory;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** The EntityManagers that Spring has bound to this thread, for a transaction or, with open-in-view, a request. */
public final class EntityManagers {
    static final boolean HAS_HIBERNATE = isPresent("org.hibernate.Session");

    private static final boolean HAS_JPA = isPresent("org.springframework.orm.jpa.EntityManagerHolder")
        && isPresent("jakarta.persistence.EntityManager");

    static {
        if (!HAS_JPA && isPresent("jakarta.persistence.EntityManager")
                && isPresent("org.springframework.orm.jpa.SharedEntityManagerCreator")) {
            LogFactory.getLog("idem").warn("JPA's flush before an event, and the guards for batches, @Idempotent and "
                + "open-in-view are off, since this Spring has no EntityManagerHolder; flush before emit, set "
                + "spring.jpa.open-in-view=false, and use neither a batch listener nor @Idempotent");
        }
    }

    private EntityManagers() { }

    /** Outside a transaction, this means that open-in-view is on. */
    public static boolean isAnyBound() {
        return HAS_JPA && !Jpa.holders().isEmpty();
    }

    /**
     * Writes what JPA has deferred, before an event or a scheduled call. A key's events are in order only if the row
     * that has changed is locked first, and a row has to be written before another tenant is set.
     */
    public static void flushPending() {
        List<JoinedEntities> joined = joined();
        if (!joined.isEmpty() && !JoinedEntities.isInEntityListener()) {
            joined.forEach(JoinedEntities::flush);
        }
    }

    static List<JoinedEntities> joined() {
        return HAS_JPA ? JoinedEntities.all() : List.of();
    }

    /** Commits without what the request has changed before its claim, and drops that, as a rollback would. */
    static void commitWithoutChanges(Runnable commit) {
        commitWithoutFlush(commit, true);
    }

    /** Commits only what JPA has flushed. Hibernate's entities stay attached, so that they can load lazily. */
    static void commitWithoutFlush(Runnable commit) {
        commitWithoutFlush(commit, false);
    }

    static void flushAndClear() {
        for (JoinedEntities context : joined()) {
            context.flushAndClear();
        }
    }

    private static void commitWithoutFlush(Runnable commit, boolean dropsChanges) {
        if (HAS_JPA) {
            Jpa.commitWithoutFlush(commit, dropsChanges);
        } else {
            commit.run();
        }
    }

    private static boolean isPresent(String name) {
        return ClassUtils.isPresent(name, EntityManagers.class.getClassLoader());
    }

    /** A class of its own, since JPA may be absent. */
    private static final class Jpa {
        static List<EntityManagerHolder> holders() {
            return TransactionSynchronizationManager.getResourceMap().values().stream()
                .filter(EntityManagerHolder.class::isInstance).map(EntityManagerHolder.class::cast).toList();
        }

        /** The one that takes part in the transaction, or null. Spring also synchronizes those of other units. */
        static EntityManager current() {
            return holders().stream().filter(EntityManagerHolder::isSynchronizedWithTransaction)
                .map(EntityManagerHolder::getEntityManager)
                .max(Comparator.comparing(EntityManager::isJoinedToTransaction)).orElse(null);
        }

        static void commitWithoutFlush(Runnable commit, boolean dropsChanges) {
            EntityManager entities = current();
            if (entities != null && HAS_HIBERNATE && entities.getDelegate() instanceof Session session) {
                commitWithoutFlush(session, commit, dropsChanges);
                return;
            }
            if (entities != null) {
                entities.clear();
            }
            commit.run();
        }

        /** Without changes, the entities stay attached, so that the request can go on loading lazily. */
        private static void commitWithoutFlush(Session session, Runnable commit, boolean dropsChanges) {
            FlushMode usual = session.getHibernateFlushMode();
            session.setHibernateFlushMode(FlushMode.MANUAL);
            try {
                commit.run();
            } finally {
                if (session.isOpen()) {
                    session.setHibernateFlushMode(usual);
                    if (dropsChanges && mayHaveChanges(session)) {
                        session.clear();
                    }
                }
            }
        }

        /** Only outside a transaction: within one, Hibernate 6 inserts new children to find out. */
        private static boolean mayHaveChanges(Session session) {
            try {
                return session.isDirty();
            } catch (PersistenceException | IllegalStateException incomplete) {     // they could not be flushed yet
                return true;
            }
        }
    }
}
