package idem.conformance;

import jakarta.persistence.EntityManager;
import jakarta.persistence.Query;
import java.util.List;
import java.util.UUID;
import org.springframework.jdbc.core.JdbcTemplate;

/** How the callbacks reach the database. */
interface Stack {
    void write(String callback, String ref);

    void execute(String sql);

    record Jdbc(JdbcTemplate jdbc) implements Stack {
        @Override
        public void write(String callback, String ref) {
            jdbc.update("INSERT INTO effect VALUES (?, ?, ?)", UUID.randomUUID(), callback, ref);
        }

        @Override
        public void execute(String sql) {
            jdbc.execute(sql);
        }
    }

    record Jpa(EntityManager entities) implements Stack {
        @Override
        public void write(String callback, String ref) {
            entities.persist(new Effect(callback, ref));
        }

        @Override
        public void execute(String sql) {
            Query query = entities.createNativeQuery(sql);
            if (List.of("COMMIT", "ROLLBACK").contains(sql)) {
                query.executeUpdate();
            } else {
                query.getResultList();
            }
        }
    }
}
