package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.conformance.Effect;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.jooq.SQLDialect;
import org.jooq.impl.DSL;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** What only Spring can get wrong. */
class SpringTest extends DatabaseCase {
    record Order(BigDecimal amount, LocalDate day) { }

    @Test
    void jdbcJpaAndJooqShareTheTransactionAndACheckedExceptionUndoesIt() {
        var failure = new IOException();
        assertSame(failure, assertThrows(IOException.class, () -> idem.once("order", 1, "k", BODY, id -> {
            writeInThreeWays();
            throw failure;
        })));
        assertThrows(AssertionError.class, () -> idem.once("order", 1, "k", BODY, id -> {
            writeInThreeWays();
            throw new AssertionError();
        }));
        assertEquals(0, count("effect"));

        idem.once("order", 1, "k", BODY, id -> writeInThreeWays());
        assertEquals(3, count("effect"));
    }

    @Test
    void anEffectThatRollsItsConnectionBackIsNotDone() {
        idem.inbox("wallet", received -> jdbc.execute("ROLLBACK")).maxAttempts(1).handle(MESSAGE);
        assertEquals(1, count("idem.dead_letter"));
    }

    @Test
    void emitNeedsATransactionAndJoinsOurOwn() {
        assertRefused("none is open", () -> idem.emit("t", 1, "e", "{}"));
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(status -> {
            idem.emit("t", 1, "e", "{}");
            status.setRollbackOnly();
        });
        assertEquals(0, count("idem.outbox"));
    }

    @Test
    void emitWritesEachKindOfPayloadAndOption() {
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).executeWithoutResult(status -> {
            idem.emit("t", 1, "text", "{\"a\": 1}");
            idem.emit("t", 2L, "record", new Order(new BigDecimal("4.90"), LocalDate.of(2001, 2, 3)));
            idem.emit("t", "3", "bytes", new byte[] {0, 1});
            Event event = Event.of("t", new UUID(0, 4), "none", null).headers(Map.of("h", "v")).onceKey("once")
                .aggregateType("order").aggregateId(5).ordered(true);
            assertEquals(idem.emit(event), idem.emit(event));
        });
        assertEquals(List.of(
                "1 text {\"a\": 1}",
                "2 record {\"day\": \"2001-02-03\", \"amount\": 4.90}",
                "3 bytes 0001",
                "00000000-0000-0000-0000-000000000004 none [[\"h\", \"v\"]] order 5"),
            jdbc.queryForList("SELECT concat_ws(' ', partition_key, event_type, payload, encode(payload_bytes, 'hex'),"
                + " headers, aggregate_type, aggregate_id) FROM idem.outbox ORDER BY seq", String.class));
    }

    @Test
    void aCallRefusesWhatWouldHoldAConnection() {
        Call<Order, String> call = payment(idem, (attempt, left) -> "approved");
        for (int propagation : List.of(
                TransactionDefinition.PROPAGATION_REQUIRED, TransactionDefinition.PROPAGATION_NOT_SUPPORTED)) {
            transactions(propagation).executeWithoutResult(
                status -> assertRefused("remove @Transactional", () -> call.run(1, "k", BODY, null)));
        }

        EntityManagerFactory factory = spring.getBean(EntityManagerFactory.class);
        try (EntityManager entities = factory.createEntityManager()) {      // as open-in-view binds it
            TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(entities));
            assertRefused("spring.jpa.open-in-view=false", () -> call.run(1, "k", BODY, null));
        } finally {
            TransactionSynchronizationManager.unbindResource(factory);
        }
        assertEquals(0, count("idem.idempotency"));
    }

    @Test
    void theManagerOfAnotherDataSourceIsRefused() {
        var manager = new JdbcTransactionManager(new DelegatingDataSource(spring.getBean(DataSource.class)));
        try (var wrong = new Idem(spring.getBean(DataSource.class), manager)) {
            assertRefused("does not manage", () -> wrong.once("order", 1, "k", BODY, id -> CREATED));
        }
        assertEquals(0, count("idem.idempotency"));
    }

    @Test
    void aClaimIsConfirmedWithoutWaitingForThePoolAgain() {
        var borrowed = new AtomicInteger();
        var counting = new DelegatingDataSource(spring.getBean(DataSource.class)) {
            @Override
            public Connection getConnection() throws SQLException {
                borrowed.incrementAndGet();
                return super.getConnection();
            }
        };
        try (var own = new Idem(counting, new JdbcTransactionManager(counting))) {
            Response response = payment(own, (attempt, left) -> borrowed.toString()).run(1, "k", BODY, null);
            assertEquals("[\"1\"]", new String(response.body(), UTF_8));
        }
    }

    @Test
    void recoveryGetsTheContextAndTheCallKeyOfTheFirstAttempt() {
        var order = new Order(new BigDecimal("12345678901234567.80"), LocalDate.of(2001, 2, 3));
        List<Attempt<Order>> attempts = new ArrayList<>();
        Call<Order, String> call = payment(idem, (attempt, left) -> {
            attempts.add(attempt);
            return attempts.size() == 1 ? null : "approved";
        });
        assertEquals(503, call.run(1, "k", BODY, order).status());
        jdbc.execute("SELECT idem.test_end_lease(1, 'k')");
        call.recover();

        assertEquals(List.of(order, order), attempts.stream().map(Attempt::context).toList());
        assertEquals(attempts.get(0).callKey(), attempts.get(1).callKey());
        assertEquals(201, call.run(1, "k", BODY, order).status());
    }

    @Test
    void neitherAnEmptyOptionalNorAFutureIsAResult() {
        assertEquals(503, payment(idem, (attempt, left) -> Optional.empty()).run(1, "a", BODY, null).status());
        assertRefused("wait for the bank",
            () -> payment(idem, (attempt, left) -> new CompletableFuture<>()).run(1, "b", BODY, null));
        assertEquals(0, count("idem.idempotency WHERE state = 'COMPLETED'"));
    }

    @Test
    void noRefusalReachesAHandlerAfterTheBankHasAnswered() {
        var refusal = new BadRequest("sold_out");
        Call<Order, String> call = idem.call("payment", Order.class).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> { })
            .send((attempt, left) -> "approved")
            .respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> {
                throw refusal;
            })
            .unknown(id -> { })
            .build();

        var error = assertThrows(IllegalStateException.class, () -> call.run(1, "k", BODY, null));
        assertNull(error.getCause());
        assertSame(refusal, error.getSuppressed()[0]);
    }

    @Test
    void aBadQueryMakesNoLetter() {
        for (String query : List.of("FROM Effect WHERE renamed = 1", "FROM Renamed", "FROM FROM")) {
            Inbox inbox = idem.inbox("wallet", received -> spring.getBean(EntityManager.class).createQuery(query));
            assertThrows(Unhandled.class, () -> inbox.handle(MESSAGE), query);
        }
        assertEquals(0, count("idem.dead_letter"));
    }

    @Test
    void anInboxDoesNotWaitOutItsBackoffWhileTheApplicationStops() {
        Inbox inbox = idem.inbox("wallet", received -> {
            throw new IOException();
        });
        spring.stop();
        try {
            assertThrows(Unhandled.class, () -> inbox.handle(MESSAGE));
            assertTrue(Thread.interrupted());
        } finally {
            spring.start();
        }
    }

    @Test
    void aResponseTakesBytesAsJsonText() {
        assertEquals("{}", new String(Response.json(201, BODY).body(), UTF_8));
    }

    @Test
    void anIdMustHaveAStableText() {
        assertRefused("not a java.lang.Object", () -> idem.once("order", new Object(), "k", BODY, id -> CREATED));
    }

    private static <R> Call<Order, R> payment(Idem on, Call.Send<Order, R> send) {
        return on.call("payment", Order.class).namespace("test")
            .timeout(Duration.ofMinutes(5)).dedupWindow(Duration.ofHours(1))
            .prepare(attempt -> { })
            .send(send)
            .respond((attempt, result) -> Response.json(201, List.of(result)))
            .settle((attempt, result) -> { })
            .unknown(id -> { })
            .build();
    }

    private static Response writeInThreeWays() {
        jdbc.execute("INSERT INTO effect VALUES (gen_random_uuid(), 'jdbc', '')");
        DSL.using(new TransactionAwareDataSourceProxy(spring.getBean(DataSource.class)), SQLDialect.POSTGRES)
            .execute("INSERT INTO effect VALUES (gen_random_uuid(), 'jooq', '')");
        spring.getBean(EntityManager.class).persist(new Effect("jpa", ""));
        return CREATED;
    }
}
