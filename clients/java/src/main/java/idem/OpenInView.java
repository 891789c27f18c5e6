package idem;

import jakarta.persistence.EntityManager;
import java.util.List;
import org.hibernate.Session;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** The EntityManagers that Spring has bound to this thread, as it does for a whole request by default. */
final class OpenInView {
    private static final boolean HAS_JPA = isPresent("org.springframework.orm.jpa.EntityManagerHolder")
        && isPresent("jakarta.persistence.EntityManager");
    private static final boolean HAS_HIBERNATE = isPresent("org.hibernate.Session");

    private OpenInView() { }

    static boolean isActive() {
        return HAS_JPA && !Jpa.holders().isEmpty();
    }

    /** As a rollback would. Otherwise the commit of a replay writes what the request has changed before its claim. */
    static void discardChanges() {
        if (HAS_JPA) {
            Jpa.discardChanges();
        }
    }

    private static boolean isPresent(String name) {
        return ClassUtils.isPresent(name, OpenInView.class.getClassLoader());
    }

    /** A class of its own, since JPA may be absent. */
    private static final class Jpa {
        static List<EntityManagerHolder> holders() {
            return TransactionSynchronizationManager.getResourceMap().values().stream()
                .filter(EntityManagerHolder.class::isInstance).map(EntityManagerHolder.class::cast).toList();
        }

        static void discardChanges() {
            for (EntityManagerHolder holder : holders()) {
                if (holder.isSynchronizedWithTransaction() && mayHaveChanges(holder.getEntityManager())) {
                    holder.getEntityManager().clear();
                }
            }
        }

        /** Without changes, the entities stay attached, so that the request can go on loading lazily. */
        private static boolean mayHaveChanges(EntityManager entities) {
            return !(HAS_HIBERNATE && entities.getDelegate() instanceof Session session) || session.isDirty();
        }
    }
}
