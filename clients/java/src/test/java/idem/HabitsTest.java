package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import idem.conformance.Effect;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.NestedTransactionNotSupportedException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Spring's defaults and its users' habits, with which work could escape the transaction. */
class HabitsTest extends DatabaseCase {
    private static final UUID ROW = new UUID(0, 1);
    /** More than the driver needs to prepare a statement. */
    private static final int WARM = 7;

    record Before(long cents) { }

    record After(long cents, boolean gift) { }

    /** Jackson finds no property in it. */
    static class Fluent {
        private long cents;

        long cents() {
            return cents;
        }
    }

    @Test
    void withOpenInViewOnlyARequestThatRunsWritesItsEntities() {
        insertRow();
        List<Integer> statuses = new ArrayList<>();
        for (String body : List.of("1", "1", "2")) {
            inView(entities -> {
                entities.find(Effect.class, ROW).append("x");
                statuses.add(idem.once("order", 1, "k", body.getBytes(UTF_8), id -> CREATED).status());
                transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(audit -> { });
            });
        }
        assertEquals(List.of(201, 201, 409), statuses);
        assertEquals("x", jdbc.queryForObject("SELECT ref FROM effect", String.class));
    }

    @Test
    void aReplayWithoutChangesLeavesEntitiesAttached() {
        insertRow();
        idem.once("order", 1, "k", BODY, id -> CREATED);
        inView(entities -> {
            Effect row = entities.find(Effect.class, ROW);
            idem.once("order", 1, "k", BODY, id -> CREATED);
            assertTrue(entities.contains(row));
        });
    }

    @Test
    void aMigrationCostsNeitherTheBanksAnswerNorAMessage() {
        insertRow();
        EntityManager entities = spring.getBean(EntityManager.class);
        Call<Object, String> call = payment(idem, Object.class).prepare(attempt -> warm(entities))
            .send((attempt, left) -> migrate("varchar(100)"))
            .settle((attempt, result) -> entities.find(Effect.class, ROW).append("x")).build();
        assertEquals(201, call.run(1, "k", BODY, null).status());

        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(status -> warm(entities));
        migrate("text");
        idem.inbox("wallet", message -> entities.find(Effect.class, ROW).append("y")).maxAttempts(1).handle(MESSAGE);
        assertEquals("xy", jdbc.queryForObject("SELECT ref FROM effect", String.class));
    }

    @Test
    void aFullPoolBehindALazyProxyIsAnOutage() {
        var refusals = new AtomicInteger();
        DataSource lazy = new LazyConnectionDataSourceProxy(new DelegatingDataSource(spring.getBean(DataSource.class)) {
            @Override
            public Connection getConnection() throws SQLException {
                if (refusals.getAndDecrement() > 0) {
                    throw new SQLTransientConnectionException("request timed out");
                }
                return super.getConnection();
            }
        });
        try (var own = new Idem(lazy, new JdbcTransactionManager(lazy))) {
            Call<Object, String> call = payment(own, Object.class)
                .send((attempt, left) -> String.valueOf(refusals.getAndSet(1))).build();
            assertEquals(201, call.run(1, "a", BODY, null).status());
            refusals.set(1);
            assertThrows(Unavailable.class, () -> own.once("order", 1, "b", BODY, id -> CREATED));
            refusals.set(1);
            own.inbox("wallet", message -> { }).maxAttempts(1).handle(MESSAGE);
        }
        assertEquals(List.of(1, 0), List.of(count("idem.inbox"), count("idem.dead_letter")));
    }

    @Test
    void aSavepointWithJpaIsAFaultOfTheDeployment() {
        Runnable nested = () -> transactions(TransactionDefinition.PROPAGATION_NESTED).executeWithoutResult(s -> { });
        assertThrows(NestedTransactionNotSupportedException.class, () -> idem.once("order", 1, "k", BODY, id -> {
            nested.run();
            return CREATED;
        }));
        assertThrows(Unhandled.class, () -> idem.inbox("wallet", message -> nested.run()).handle(MESSAGE));
    }

    @Test
    void emitIsRefusedInTheTransactionOfAnotherDataSource() {
        var second = new DelegatingDataSource(spring.getBean(DataSource.class));
        try (var other = new Idem(second, new JdbcTransactionManager(second))) {
            transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(status -> {
                new JdbcTemplate(second).execute("SELECT");
                assertRefused("none is open", () -> other.emit("t", 1, "e", "{}"));
            });
        }
        assertEquals(0, count("idem.outbox"));
    }

    @Test
    void butNotInThatOfAnotherManagerOfItsOwn() {
        DataSource dataSource = spring.getBean(DataSource.class);
        var manager = new JdbcTransactionManager(dataSource);
        new TransactionTemplate(manager).execute(status -> idem.emit("t", 1, "e", "{}"));
        try (var onJdbc = new Idem(dataSource, manager)) {
            transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(status -> onJdbc.emit("t", 1, "e", "{}"));
        }
        assertEquals(2, count("idem.outbox"));
    }

    @Test
    void emitIsRefusedAfterTheCommitUnlessInANewTransaction() {
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(status -> afterCommit(() -> {
            assertRefused("plain @EventListener", () -> idem.emit("t", 1, "late", "{}"));
            transactions(TransactionDefinition.PROPAGATION_REQUIRES_NEW).execute(s -> idem.emit("t", 1, "new", "{}"));
        }));
        assertEquals(List.of("new"), jdbc.queryForList("SELECT event_type FROM idem.outbox", String.class));
    }

    @Test
    void anEventIsAppliedThoughAHookFailsAfterTheCommit() {
        idem.inbox("wallet", message -> afterCommit(() -> Integer.parseInt("no number"))).handle(MESSAGE);
        assertEquals(List.of(1, 0), List.of(count("idem.inbox"), count("idem.dead_letter")));
    }

    @Test
    void aCommitOnTheConnectionIsNotRepeated() {
        Idem.Work<RuntimeException> work = id -> jdbc.execute((Connection connection) -> {
            insertRow();
            connection.commit();
            return CREATED;
        });
        assertRefused("ran COMMIT", () -> idem.once("order", 1, "k", BODY, work));
        assertEquals("operation_uncertain", idem.once("order", 1, "k", BODY, work).code());
    }

    @Test
    void anOpenRecordIsResumedWithANewMemberInItsContext() {
        payment(idem, Before.class).dedupWindow(Duration.ofHours(1)).backoff(Duration.ZERO)
            .send((attempt, left) -> (String) null).build().run(1, "k", BODY, new Before(5));
        List<After> sent = new ArrayList<>();
        payment(idem, After.class).dedupWindow(Duration.ofHours(1))
            .send((attempt, left) -> String.valueOf(sent.add(attempt.context()))).build().recover();
        assertEquals(List.of(new After(5, false)), sent);
    }

    @Test
    void aContextThatWouldBeStoredEmptyIsRefused() {
        Call<Fluent, String> call = payment(idem, Fluent.class)
            .send((attempt, left) -> String.valueOf(attempt.context().cents())).build();
        assertThrows(RuntimeException.class, () -> call.run(1, "k", BODY, new Fluent()));
        assertEquals(0, count("idem.idempotency"));
    }

    private static <C> Call.Builder<C, Object> payment(Idem on, Class<C> contextType) {
        return on.call("payment", contextType).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> { })
            .respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> { })
            .unknown(id -> { });
    }

    private static void insertRow() {
        jdbc.update("INSERT INTO effect VALUES (?, 'test', '')", ROW);
    }

    /** As OpenEntityManagerInViewInterceptor does for each request. */
    private static void inView(Consumer<EntityManager> request) {
        EntityManagerFactory factory = spring.getBean(EntityManagerFactory.class);
        try (EntityManager entities = factory.createEntityManager()) {
            TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(entities));
            request.accept(entities);
        } finally {
            TransactionSynchronizationManager.unbindResource(factory);
        }
    }

    private static void warm(EntityManager entities) {
        for (int n = 0; n < WARM; n++) {
            entities.find(Effect.class, ROW);
            entities.clear();
        }
    }

    /** In a session of its own, so that this thread gets the warm connection again. */
    private static String migrate(String type) {
        HikariDataSource pool = spring.getBean(HikariDataSource.class);
        new JdbcTemplate(new DriverManagerDataSource(pool.getJdbcUrl(), pool.getUsername(), pool.getPassword()))
            .execute("ALTER TABLE effect ALTER callback TYPE " + type);
        return "approved";
    }

    private static void afterCommit(Runnable hook) {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                hook.run();
            }
        });
    }
}
