package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.math.BigDecimal;
import java.sql.SQLException;
import java.time.Duration;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.BadSqlGrammarException;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;

/** What the log and the hook learn of a fault, recovery within a budget, and ordinary values. */
class FaultsTest extends DatabaseCase {
    private static final List<String> KEYS = List.of("a", "b", "c");

    @AfterEach
    void removeHook() {
        idem.onError(error -> { });
    }

    private static String misspelt() {
        throw new IllegalStateException("secret", new NumberFormatException("secret"));
    }

    /** On an empty database. */
    private String safeLogOf(Runnable action) {
        empty();
        String log = logOf(action);
        assertFalse(log.contains("secret"), log);
        return log;
    }

    private static void assertHas(String part, String log) {
        assertTrue(log.contains(part), log);
    }

    private static Call.Builder<Object, String> payment(Call.Send<Object, String> send) {
        return idem.call("payment", Object.class).namespace("test").timeout(Duration.ofMinutes(10))
            .prepare(attempt -> { }).send(send).respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> { }).unknown(id -> { });
    }

    @Test
    void framesAreLoggedAndTheHookGetsTheError() {
        List<Exception> errors = new ArrayList<>();
        idem.onError(errors::add);
        for (Runnable action : List.<Runnable>of(
                () -> payment((attempt, left) -> misspelt()).build().run(1, "k", BODY, null),
                () -> idem.inbox("c", message -> misspelt()).maxAttempts(1).handle(MESSAGE))) {
            String log = safeLogOf(action);
            assertHas("at idem.FaultsTest.misspelt(FaultsTest.java:", log);
            assertHas("java.lang.NumberFormatException", log);
            assertEquals(List.of("secret"), errors.stream().map(Exception::getMessage).toList());
            errors.clear();
        }
    }

    @Test
    void aFailingHookChangesNothing() {
        idem.onError(error -> FaultsTest.<RuntimeException>sneak(new IOException("secret")));
        assertHas("onError threw",
            safeLogOf(() -> idem.inbox("c", message -> misspelt()).maxAttempts(1).handle(MESSAGE)));
        assertEquals(1, count("idem.dead_letter"));
        safeLogOf(() -> payment((attempt, left) -> misspelt()).build().run(1, "k", BODY, null));
        assertEquals(1, count("idem.idempotency WHERE state = 'UNKNOWN'"));
    }

    /** Throws a checked exception where Java allows none, as Kotlin does. */
    @SuppressWarnings("unchecked")
    private static <E extends Exception> void sneak(Exception error) throws E {
        throw (E) error;
    }

    private String givingUp(String statement) {
        Inbox inbox = idem.inbox("c", message -> jdbc.execute(statement));
        return safeLogOf(() -> assertThrows(Unhandled.class, () -> inbox.handle(MESSAGE)));
    }

    @Test
    void textsThatQuoteNoDataAreLogged() {
        assertHas("relation \"nowhere\" does not exist", givingUp("SELECT 'secret' FROM nowhere"));
        assertHas("permission denied for table pg_authid", givingUp("TABLE pg_authid"));
        assertHas("42501", givingUp("DO $$BEGIN RAISE insufficient_privilege USING MESSAGE = 'secret'; END$$"));
        assertHas("no ce_type header",
            safeLogOf(() -> idem.inbox("c", message -> { }).eventType("paid").handle(MESSAGE)));
        assertHas("22P02",
            safeLogOf(() -> idem.inbox("c", message -> jdbc.execute("SELECT 'secret'::int")).handle(MESSAGE)));
        assertHas("ByteArrayDeserializer", safeLogOf(() -> LogFactory.getLog("test").error("a poll loop has ended",
            assertThrows(Unhandled.class, () -> Message.from(new ConsumerRecord<>("t", 0, 0, "k", "secret"))))));
    }

    @Test
    void thePackagesOwnMessagesAreLoggedAndTheirClassesStayStandard() {
        Map<String, Inbox.Effect> effects = Map.of(
            "IllegalStateException: a callback rolled back", message -> jdbc.execute("ROLLBACK"),
            "IllegalStateException: a callback has asked for a rollback",
            message -> transactions(TransactionDefinition.PROPAGATION_REQUIRED)
                .executeWithoutResult(TransactionStatus::setRollbackOnly));
        effects.forEach((text, effect) ->
            assertHas("java.lang." + text, safeLogOf(() -> idem.inbox("c", effect).maxAttempts(1).handle(MESSAGE))));

        Call<Object, String> call = payment((attempt, left) -> "yes")
            .respond((attempt, result) -> Response.json(500, "{}")).build();
        assertHas("java.lang.IllegalArgumentException: a stored 5xx",
            safeLogOf(() -> assertThrows(IllegalStateException.class, () -> call.run(1, "k", BODY, null))));
    }

    @Test
    void aDatabaseWithoutIdemNamesTheResource() {
        var source = new DriverManagerDataSource(TestDatabase.url() + "?currentSchema=without_idem",
            TestDatabase.NAME, TestDatabase.PASSWORD);
        try (var bare = new Idem(source, new DataSourceTransactionManager(source))) {
            var error = assertThrows(BadSqlGrammarException.class, () -> bare.once("o", 1, "k", BODY, id -> CREATED));
            assertHas("idem/idem-plain.sql", error.getMessage());
            assertHas("idem/idem-plain.sql",
                safeLogOf(() -> assertThrows(Unhandled.class, () -> bare.inbox("c", message -> { }).handle(MESSAGE))));
        }
    }

    @Test
    void aRoleWithoutRightsLearnsTheCallThatGrantsThem() throws SQLException {
        String right = "EXECUTE ON FUNCTION idem_begin_messages";
        Inbox inbox = idem.inbox("c", message -> { });
        TestDatabase.execute(TestDatabase.NAME, "REVOKE " + right + " FROM " + TestDatabase.NAME);
        try {
            String log = safeLogOf(() -> {
                Throwable cause = assertThrows(Unhandled.class, () -> inbox.handle(MESSAGE)).getCause();
                // Which subclass stands for this SQLSTATE depends on the version of Spring.
                assertInstanceOf(DataAccessException.class, cause);
                assertEquals("42501", assertInstanceOf(SQLException.class, cause.getCause()).getSQLState());
            });
            Matcher remedy = Pattern.compile("SELECT idem.grant_rights\\('consumer'.*?;").matcher(log);
            assertTrue(remedy.find(), log);

            TestDatabase.execute(TestDatabase.NAME, remedy.group().replace("ROLE", TestDatabase.NAME));
            inbox.handle(MESSAGE);
            assertEquals(1, count("idem.inbox"));
        } finally {
            TestDatabase.execute(TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        }
    }

    @Test
    void anotherMissingFunctionNamesNoResource() {
        var error = assertThrows(BadSqlGrammarException.class, () -> idem.shared().jdbc().execute("SELECT audit()"));
        assertFalse(error.getMessage().contains("idem-plain.sql"), error.getMessage());
    }

    @Test
    void aBudgetEndsRecovery() {
        Duration window = Duration.ofHours(1);
        var unanswered = payment((attempt, left) -> null).dedupWindow(window).backoff(Duration.ZERO).build();
        KEYS.forEach(key -> unanswered.run(1, key, BODY, null));
        Call<Object, String> pay = payment((attempt, left) -> "yes").dedupWindow(window).build();
        pay.recover(100, Duration.ZERO);
        assertEquals(1, count("idem.idempotency WHERE state = 'COMPLETED'"));
        pay.recover(100, window);
        assertEquals(3, count("idem.idempotency WHERE state = 'COMPLETED'"));
    }

    @Test
    void reconcileReachesEveryRecordWithinItsBudget() {
        Call<Object, String> pay = payment((attempt, left) -> null).build();
        KEYS.forEach(key -> pay.run(1, key, BODY, null));
        jdbc.execute("SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency");
        List<String> asked = new ArrayList<>();
        for (int run = 0; run < 60; run++) {
            pay.reconcile(attempt -> {
                asked.add(attempt.key());
                return null;
            }, Duration.ZERO);
        }
        assertEquals(List.of(60, Set.copyOf(KEYS)), List.of(asked.size(), Set.copyOf(asked)));
    }

    @Test
    void ordinaryValuesAreExact() {
        var id = new UUID(0, 10);
        var document = List.of(id, new BigDecimal("12345678901234567.10"), LocalDate.of(2030, 1, 2));
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(status -> idem.emit("t", id, "e", document));
        assertEquals("[\"" + id + "\", 12345678901234567.10, \"2030-01-02\"]",
            jdbc.queryForObject("SELECT payload::text FROM idem.outbox", String.class));
    }

    @Test
    void integersAndUuidsAreIdsAndKeys() {
        var id = new UUID(0, 10);
        List<Message> messages = List.<Object>of(8812L, "8812".getBytes(UTF_8), id, id.toString()).stream()
            .map(one -> new Message("t", 0, 0, one, one, BODY, List.of())).toList();
        assertEquals("[APPLIED, DUPLICATE, APPLIED, DUPLICATE]",
            idem.inbox("c", message -> { }).handleBatch(messages).toString());
        assertEquals("7", new String(Message.from(new ConsumerRecord<>("t", 0, 0, 7L, BODY)).key(), UTF_8));
    }
}
