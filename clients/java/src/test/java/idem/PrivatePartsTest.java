package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.transactions.EntityManagers;
import idem.internal.transactions.Watchdog;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.postgresql.PGConnection;
import org.springframework.core.OverridingClassLoader;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.util.StringUtils;

/** The undocumented parts of libraries that guards rest on: that they are there, and what happens without them. */
class PrivatePartsTest extends DatabaseCase {
    private static final Duration DEADLINE = Duration.ofMinutes(1);

    @Test
    void theWatchdogSeesWhetherAThreadWaitsInTheDriver() throws InterruptedException {
        var waiting = new Thread(() -> jdbc.execute("SELECT pg_advisory_xact_lock(1)"));
        idem.inbox("wallet", message -> {
            jdbc.execute("SELECT pg_advisory_xact_lock(1)");
            waiting.start();
            await(() -> count("pg_locks WHERE NOT granted AND database = "
                + "(SELECT oid FROM pg_database WHERE datname = current_database())") == 1);
            assertTrue(Watchdog.isInDriver(waiting));
            assertFalse(Watchdog.isInDriver(Thread.currentThread()));
        }).handle(MESSAGE);
        waiting.join();
        assertEquals(1, count("idem.inbox"));
    }

    @Test
    void withADriverInAnotherPackageTheWatchdogSaysOnceThatItIsOff() {
        DataSource foreign = foreignDriver();
        try (var own = new Idem(foreign, new JdbcTransactionManager(foreign))) {
            Inbox inbox = own.inbox("wallet", message -> { });
            assertFalse(logOf(() -> idem.inbox("usual", message -> { }).handle(MESSAGE)).contains("is off"));
            assertLoggedOnce("silent database is off", () -> inbox.handle(MESSAGE));
        }
        assertEquals(2, count("idem.inbox"));
    }

    @Test
    void withoutTheDriversWarningNothingCommitsUnchecked() {
        try (var unit = new PersistenceUnit(foreignDriver(), "DELAYED_ACQUISITION_AND_RELEASE_AFTER_TRANSACTION")) {
            assertRefused("handling_mode", () -> unit.idem.once("order", 1, "k", BODY, id -> CREATED));
        }
        assertEquals(0, count("idem.idempotency"));
    }

    @Test
    void withoutSpringsHolderThePackageSaysOnceThatItsGuardsForJpaAreOff() {
        var loader = new OverridingClassLoader(getClass().getClassLoader()) {
            @Override
            protected boolean isEligibleForOverriding(String name) {
                return name.startsWith("idem.");
            }

            @Override
            public Class<?> loadClass(String name) throws ClassNotFoundException {
                if (EntityManagerHolder.class.getName().equals(name)) {
                    throw new ClassNotFoundException(name);
                }
                return super.loadClass(name);
            }
        };
        assertLoggedOnce("open-in-view are off", () -> {
            try {
                var isAnyBound = loader.loadClass(EntityManagers.class.getName()).getDeclaredMethod("isAnyBound");
                isAnyBound.setAccessible(true);
                assertEquals(false, isAnyBound.invoke(null));
            } catch (ReflectiveOperationException error) {
                throw new AssertionError(error);
            }
        });
    }

    private static void await(BooleanSupplier condition) throws InterruptedException {
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.getAsBoolean()) {
            assertTrue(System.nanoTime() - end < 0, "the deadline has passed");
            Thread.sleep(10);
        }
    }

    private static void assertLoggedOnce(String text, Runnable action) {
        String log = logOf(() -> {
            action.run();
            action.run();
        });
        assertEquals(1, StringUtils.countOccurrencesOf(log, text), log);
    }

    /** Its connections are of a class outside org.postgresql, and ignore setClientInfo. */
    private static DataSource foreignDriver() {
        return new DelegatingDataSource(jdbc.getDataSource()) {
            @Override
            public Connection getConnection() throws SQLException {
                Connection pooled = super.getConnection();
                Object driver = pooled.unwrap(PGConnection.class);
                InvocationHandler handler = (self, method, arguments) -> {
                    try {
                        return switch (method.getName()) {
                            case "unwrap" -> self;
                            case "setClientInfo" -> null;
                            case "getBackendPID", "isClosed" -> method.invoke(driver, arguments);
                            default -> method.invoke(pooled, arguments);
                        };
                    } catch (InvocationTargetException error) {
                        throw error.getCause();
                    }
                };
                return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(),
                    new Class<?>[] {Connection.class, PGConnection.class}, handler);
            }
        };
    }
}
