package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import com.zaxxer.hikari.HikariDataSource;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Delayed;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.transaction.support.TransactionTemplate;

/** A worker on a pool that the test configures: a full one, or one whose sessions are in another time zone. */
class OwnPoolTest extends CallCase {
    private static final String LOCK = "SELECT pg_advisory_xact_lock(1)";

    private final HikariDataSource hikari = new HikariDataSource();

    @BeforeEach
    void usePoolOfOne() {
        hikari.setJdbcUrl(TestDatabase.url());
        hikari.setUsername(TestDatabase.NAME);
        hikari.setPassword(TestDatabase.PASSWORD);
        hikari.setMaximumPoolSize(1);
        ((DelegatingDataSource) pool).setTargetDataSource(hikari);
    }

    @AfterEach
    void closePool() {
        own.close();
        hikari.close();
    }

    /** The period grows from 20 to 40 and 80 seconds, and starts afresh for the next call. */
    @Test
    void aSlowSettleOnAFullPoolCompletesOnALaterTry() {
        hikari.setConnectionTimeout(250);
        var settling = new AtomicReference<String>();
        smsThatSucceeds().settle((attempt, result) -> {
            settling.set(attempt.key());
            own.shared().jdbc().execute(LOCK);
        }).build().work(1).start();

        for (String key : List.of("a", "b")) {
            jdbc.queryForList("SELECT FROM idem_schedule('shop', ?, 'sms', '{}', '1 hour')", key);
            String log = logOf(() -> transactions(PROPAGATION_REQUIRED).executeWithoutResult(status -> {
                jdbc.execute(LOCK);
                transactions(PROPAGATION_REQUIRES_NEW).executeWithoutResult(inner -> makeDue(key));
                await(() -> key.equals(settling.get()));
                await(this::fireChecksOfFiftySeconds);
            }));
            awaitRecords(0, "state <> 'COMPLETED'");
            assertContains(log, "the database is silent");
        }
        assertEquals(List.of("a", "b"), sent);
    }

    /** Whatever the date, at least one of the two delays ends at another offset from UTC. */
    @ParameterizedTest
    @ValueSource(ints = {120, 240})
    void delaysAreExactAcrossAChangeOfTheClocks(int days) {
        hikari.setConnectionInitSql("SET TIME ZONE 'Europe/Berlin'");
        Duration delay = Duration.ofDays(days);
        Call<Object, Object> call = smsThatThrows(new NotSent(delay)).build();
        new TransactionTemplate(manager).executeWithoutResult(status -> call.schedule("shop", "a", null, delay));
        assertDelay(delay);

        makeDue("a");
        call.work(1).start();
        awaitRecords(1, "unknown_reason = 'not sent'");
        assertDelay(delay);
    }

    /** Runs the watchdog's checks early, and tells whether the next one is more than 50 seconds away instead. */
    private boolean fireChecksOfFiftySeconds() {
        for (Runnable timer : List.copyOf(timers)) {
            if (((Delayed) timer).getDelay(TimeUnit.SECONDS) > 50) {
                return true;
            }
            if (timers.remove(timer)) {
                timer.run();
            }
        }
        return false;
    }
}
