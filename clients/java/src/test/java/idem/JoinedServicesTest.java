package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.bank.Teller;
import jakarta.persistence.LockModeType;
import java.time.Duration;
import java.util.List;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;

/** Transactional methods in callbacks other than a wrapped handler. */
class JoinedServicesTest extends BankCase {
    private static final String WEAKER = "at a weaker isolation level";

    @EnableTransactionManagement
    static class Transactions { }

    private final Idem idem = bank.getBean(Idem.class);
    private final Teller teller = bank.getBean(Teller.class);

    @Test
    void onceRefusesAnIsolationThatWouldBeIgnoredAlsoWithoutAWebServer() {
        DataSource pool = bank.getBean(DataSource.class);
        try (var job = new AnnotationConfigApplicationContext()) {
            job.getBeanFactory().registerSingleton("pool", pool);
            job.getBeanFactory().registerSingleton("db", new JdbcTemplate(pool));
            job.getBeanFactory().registerSingleton("manager", new JdbcTransactionManager(pool));
            job.register(Transactions.class, JdbcOnly.Ledger.class, IdemAutoConfiguration.class);
            job.refresh();
            JdbcOnly.Ledger ledger = job.getBean(JdbcOnly.Ledger.class);

            DatabaseCase.assertRefused(WEAKER, () -> job.getBean(Idem.class).once("debit", 1, "k", null, id -> {
                ledger.debitSerializably(10);
                return DatabaseCase.CREATED;
            }));
            ledger.debitSerializably(1);
        }
        assertEquals(List.of(99, 0), List.of(number("balance FROM wallet"), number("count(*) FROM idem.idempotency")));
    }

    @Test
    void aCallRefusesItBeforeItSends() {
        Call<Object, String> payment = idem.call("payment", Object.class).namespace("test")
            .timeout(Duration.ofMinutes(5))
            .prepare(attempt -> teller.serializable())
            .send((attempt, left) -> String.valueOf(teller.debit(1, 1)))
            .respond((attempt, result) -> DatabaseCase.CREATED)
            .settle((attempt, result) -> { })
            .unknown(id -> { }).build();
        DatabaseCase.assertRefused(WEAKER, () -> payment.run(1, "k", null, null));
        assertEquals(List.of(100, 0), List.of(number("balance FROM wallet"), number("count(*) FROM idem.idempotency")));
    }

    @Test
    void anInboxRefusesItAndMakesNoDeadLetter() {
        Inbox inbox = idem.inbox("seats", message -> teller.serializable()).maxAttempts(1);
        Unhandled error = assertThrows(Unhandled.class, () -> inbox.handle(DatabaseCase.MESSAGE));
        assertTrue(error.getCause().getMessage().contains(WEAKER), error.getCause()::toString);
        assertEquals(List.of(0, 0),
            List.of(number("count(*) FROM idem.inbox"), number("count(*) FROM idem.dead_letter")));
    }

    @Test
    void eachEffectOfABatchKeepsItsOptimisticLock() {
        Inbox inbox = idem.inbox("terms", message -> teller.terms(LockModeType.OPTIMISTIC_FORCE_INCREMENT));
        inbox.handleBatch(List.of(message(1), message(2), message(3)));
        assertEquals(5, number("version FROM terms"));
    }

    private static Message message(int offset) {
        return new Message("t", 0, offset, new byte[] {(byte) ('a' + offset)}, null, DatabaseCase.BODY, List.of());
    }

    private static int number(String query) {
        return jdbc.queryForObject("SELECT " + query, Integer.class);
    }
}
