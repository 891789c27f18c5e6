package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRED;

import com.zaxxer.hikari.HikariDataSource;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.Watchdog;
import java.io.IOException;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** The watchdog on a pool whose sessions run SET ROLE, which hides the state of the login's sessions from them. */
class WatchdogRoleTest extends CallCase {
    private static final String LOGIN = TestDatabase.NAME + "_login";
    private static final String LOCK = "SELECT pg_advisory_xact_lock(1)";

    private final HikariDataSource hikari = new HikariDataSource();
    private final AtomicInteger tries = new AtomicInteger();
    private SilentProxy proxy;

    @BeforeEach
    void logInAndSetRole() throws IOException, SQLException {
        asOwner("CREATE ROLE %s LOGIN PASSWORD '%s' IN ROLE %s ROLE CURRENT_USER"
            .formatted(LOGIN, TestDatabase.PASSWORD, TestDatabase.NAME));
        proxy = new SilentProxy();
        hikari.setJdbcUrl(proxy.url());
        hikari.setUsername(LOGIN);
        hikari.setPassword(TestDatabase.PASSWORD);
        hikari.setConnectionInitSql("SET ROLE " + TestDatabase.NAME);
        hikari.setMaximumPoolSize(3);
        hikari.setMinimumIdle(0);
        ((DelegatingDataSource) pool).setTargetDataSource(hikari);
        schedule("a");
    }

    @AfterEach
    void dropLogin() throws IOException, SQLException {
        own.close();
        hikari.close();
        proxy.close();
        asOwner("DROP ROLE " + LOGIN);
    }

    @Test
    void aSlowStatementIsNotCut() {
        var questions = new AtomicInteger();
        String log = logOf(() -> transactions(PROPAGATION_REQUIRED).executeWithoutResult(status -> {
            jdbc.execute(LOCK);
            work(() -> own.shared().jdbc().execute(LOCK));
            await(() -> count("pg_locks WHERE locktype = 'advisory' AND NOT granted") > 0);
            observer = event -> questions.addAndGet(event.contains("pg_stat_activity") ? 1 : 0);
            fireTimersUntil(() -> questions.get() >= 3 || tries.get() > 1);
        }));
        awaitRecords(1, COMPLETED);
        assertFalse(log.contains("the database is silent"), log);
        assertEquals(1, tries.get());
        assertEquals(TestDatabase.NAME, new JdbcTemplate(hikari).queryForObject("SELECT current_user", String.class));
    }

    /** The session is still there, but has been idle for long. */
    @Test
    void aSilentProxyIsNoticed() {
        String log = logOf(() -> {
            work(() -> {
                if (tries.get() == 1) {
                    proxy.dropAnswers();
                    hikari.getHikariPoolMXBean().softEvictConnections();
                    own.shared().jdbc().execute("SELECT");
                }
            });
            await(() -> tries.get() > 0);
            fireTimersUntil(() -> tries.get() > 1);
        });
        awaitRecords(1, COMPLETED);
        assertContains(log, "the database is silent");
        assertEquals(List.of("a"), sent);
    }

    @Test
    void aQuestionThroughTheSameConnectionDoesNotEndItsTransaction() throws Exception {
        try (var single = new SingleConnectionDataSource(TestDatabase.url(), LOGIN, TestDatabase.PASSWORD, true)) {
            ((DelegatingDataSource) pool).setTargetDataSource(single);
            Transaction transaction = own.shared().transaction();
            transaction.run(same -> {
                own.shared().jdbc().execute("INSERT INTO effect VALUES (gen_random_uuid(), 'work', '')");
                return Watchdog.askAbout(own.shared(), transaction, "SELECT ?");
            });
        }
        assertEquals(1, count("effect"));
    }

    private void work(Runnable settle) {
        smsThatSucceeds().settle((attempt, result) -> {
            tries.incrementAndGet();
            settle.run();
        }).build().work(1).start();
    }
}
