package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import idem.conformance.Effect;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.NullSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Each value of hibernate.connection.handling_mode works, or is refused before the first write. */
class HandlingModeTest extends DatabaseCase {
    @ParameterizedTest
    @NullSource
    @ValueSource(strings = {"DELAYED_ACQUISITION_AND_RELEASE_AFTER_TRANSACTION", "IMMEDIATE_ACQUISITION_AND_HOLD",
        "delayed_acquisition_and_release_after_transaction"})
    void aModeThatKeepsTheConnectionUntilTheCommitWorks(String mode) {
        HikariDataSource pool = spring.getBean(HikariDataSource.class);
        try (var unit = new PersistenceUnit(pool, mode)) {
            for (int delivery = 0; delivery < 2; delivery++) {
                assertEquals(201, unit.idem.once("order", 1, "a", BODY, id -> write(unit, "work")).status());
                unit.inView(() ->
                    assertEquals(201, unit.idem.once("order", 1, "c", BODY, id -> write(unit, "view")).status()));
                assertEquals(201, payment(unit).run(1, "b", BODY, null).status());
                unit.idem.inbox("wallet", message -> write(unit, "effect")).handle(MESSAGE);
            }
            awaitIdlePool();
        }
        assertEquals(List.of("effect", "prepare", "settle", "view", "work"),
            jdbc.queryForList("SELECT callback FROM effect ORDER BY 1", String.class));
    }

    @ParameterizedTest
    @ValueSource(strings = {"DELAYED_ACQUISITION_AND_RELEASE_AFTER_STATEMENT",
        "DELAYED_ACQUISITION_AND_RELEASE_BEFORE_TRANSACTION_COMPLETION"})
    void aModeThatReleasesItEarlierIsRefused(String mode) {
        try (var unit = new PersistenceUnit(jdbc.getDataSource(), mode)) {
            assertRefused(mode, () -> unit.idem.once("order", 1, "a", BODY, id -> write(unit, "work")));
            assertRefused(mode, () -> payment(unit).run(1, "b", BODY, null));
            Inbox inbox = unit.idem.inbox("wallet", message -> write(unit, "effect"));
            String log = logOf(() -> assertThrows(Unhandled.class, () -> inbox.handle(MESSAGE)));
            assertTrue(log.contains("hibernate.connection.handling_mode"), log);
        }
        for (String table : List.of("effect", "idem.idempotency", "idem.inbox", "idem.dead_letter")) {
            assertEquals(0, count(table), table);
        }
    }

    private static Call<Object, String> payment(PersistenceUnit unit) {
        return unit.idem.call("payment", Object.class).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> write(unit, "prepare"))
            .send((attempt, left) -> {
                awaitIdlePool();
                return "approved";
            })
            .respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> write(unit, "settle"))
            .unknown(id -> { })
            .build();
    }

    /** A thread that another test has left behind may borrow a connection for a moment. */
    private static void awaitIdlePool() {
        var pool = spring.getBean(HikariDataSource.class).getHikariPoolMXBean();
        ApplicationCase.await(() -> pool.getActiveConnections() == 0);
    }

    /** Like many applications, it never releases the transaction's connection, and reads after the commit. */
    private static Response write(PersistenceUnit unit, String callback) {
        unit.entities.persist(new Effect(callback, ""));
        DataSourceUtils.getConnection(jdbc.getDataSource());
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                assertEquals(1, count("effect WHERE callback = '" + callback + "'"));
            }
        });
        return CREATED;
    }
}
