package idem.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.PostLoad;
import jakarta.persistence.PostPersist;
import jakarta.persistence.PostRemove;
import jakarta.persistence.PostUpdate;
import jakarta.persistence.PrePersist;
import jakarta.persistence.PreRemove;
import jakarta.persistence.PreUpdate;
import java.util.function.Consumer;

/** An entity that reports each of JPA's callbacks. The database makes its id, so persist inserts it at once. */
@Entity
public class Note {
    public static final ThreadLocal<Consumer<String>> LISTENER = ThreadLocal.withInitial(() -> callback -> { });

    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    public Long id;
    public String text;
    @ManyToOne
    public Note reply;

    @PrePersist
    void prePersist() {
        LISTENER.get().accept("PrePersist");
    }

    @PostPersist
    void postPersist() {
        LISTENER.get().accept("PostPersist");
    }

    @PostLoad
    void postLoad() {
        LISTENER.get().accept("PostLoad");
    }

    @PreUpdate
    void preUpdate() {
        LISTENER.get().accept("PreUpdate");
    }

    @PostUpdate
    void postUpdate() {
        LISTENER.get().accept("PostUpdate");
    }

    @PreRemove
    void preRemove() {
        LISTENER.get().accept("PreRemove");
    }

    @PostRemove
    void postRemove() {
        LISTENER.get().accept("PostRemove");
    }
}
