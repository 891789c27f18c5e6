package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRED;

import idem.conformance.Effect;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.orm.jpa.SharedEntityManagerCreator;

/** JPA writes one tenant's rows before schedule's prepare sets the next, here with a schema for each tenant. */
class TenantsFlushTest extends DatabaseCase {
    private static final List<String> TENANTS = List.of("east", "west");

    @BeforeEach
    void createSchemas() throws SQLException {
        for (String tenant : TENANTS) {
            CallCase.asOwner("CREATE SCHEMA " + tenant + " AUTHORIZATION " + TestDatabase.NAME);
            jdbc.execute("CREATE TABLE " + tenant + ".effect (LIKE public.effect INCLUDING ALL)");
        }
    }

    @AfterEach
    void dropSchemas() throws SQLException {
        CallCase.asOwner("DROP SCHEMA IF EXISTS east, west CASCADE");
    }

    @Test
    void aJobKeepsTwoTenantsApart() {
        EntityManager entities =
            SharedEntityManagerCreator.createSharedEntityManager(spring.getBean(EntityManagerFactory.class));
        Call<Object, String> pay = idem.call("payment", Object.class).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> {
                jdbc.queryForObject("SELECT set_config('search_path', quote_ident(?) || ', public', true)",
                    String.class, attempt.principal());
                entities.persist(new Effect("prepare", attempt.principal()));
            })
            .send((attempt, left) -> "PAID")
            .build();

        transactions(PROPAGATION_REQUIRED).executeWithoutResult(status ->
            TENANTS.forEach(tenant -> pay.schedule(tenant, "invoice:7", null)));

        assertEquals(List.of("east in east", "west in west"), jdbc.queryForList("""
            SELECT ref || ' in east' FROM east.effect
            UNION ALL SELECT ref || ' in west' FROM west.effect
            ORDER BY 1""", String.class));
    }
}
