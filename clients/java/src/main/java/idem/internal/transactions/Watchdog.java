package idem.internal.transactions;

import idem.internal.common.Fault;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Arrays;
import java.util.OptionalInt;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Ends the wait for a server that has gone silent. TCP keepalives don't, since a proxy answers them. A socket timeout
 * would also end a long statement or a wait for the standby, and each time leave its session behind.
 */
public final class Watchdog {
    private static final Log LOG = LogFactory.getLog("idem");

    private static final int FIRST_PERIOD_MILLIS = 20_000;
    private static final int ANSWER_MILLIS = 5_000;
    /** Another role may not see the state of the login's sessions. */
    private static final String AS_LOGIN = "SET LOCAL ROLE NONE";
    private static final String IS_BUSY = """
        SELECT pid FROM pg_stat_activity
        WHERE pid = ? AND (state = 'active' OR state_change > clock_timestamp() - interval '10 s')""";

    private static final String DRIVER_PACKAGE = "org.postgresql.";
    private static final AtomicBoolean WARNED = new AtomicBoolean();

    /**
     * The time between two checks, which doubles with each cut. On a full pool, a slow statement looks like silence, so
     * tries of a transaction that share a period get more and more time.
     */
    public static final class Period {
        private long millis = FIRST_PERIOD_MILLIS;
    }

    private final SharedState shared;
    private final Transaction transaction;
    private final Thread thread = Thread.currentThread();
    private boolean suspect;
    private boolean watching = true;
    private volatile boolean hasCut;

    private Watchdog(SharedState shared, Transaction transaction) {
        this.shared = shared;
        this.transaction = transaction;
    }

    /** Runs a transaction, and watches it from when it has a connection. */
    public static <T> T run(SharedState shared, Transaction transaction, Transaction.Body<T> body) throws Exception {
        return run(shared, transaction, new Period(), body);
    }

    public static <T> T run(SharedState shared, Transaction transaction, Period period, Transaction.Body<T> body)
            throws Exception {
        var watchdog = new Watchdog(shared, transaction);
        Future<?> checks = shared.timers().scheduleWithFixedDelay(watchdog::check, period.millis, period.millis,
            TimeUnit.MILLISECONDS);
        try {
            return transaction.run(same -> {
                warnIfOff(transaction.driverClass());
                return body.run(transaction);
            });
        } finally {
            watchdog.stop();
            checks.cancel(false);
            if (watchdog.hasCut) {
                period.millis *= 2;
            }
        }
    }

    private synchronized void stop() {
        watching = false;
    }

    private void check() {
        boolean silent = transaction.pid() != 0 && isInDriver(thread) && !isServerBusy();
        if (silent && suspect) {
            disconnect();
        }
        suspect = silent;
    }

    /** JDBC does not tell whether a statement awaits its answer, or the effect does something else. */
    public static boolean isInDriver(Thread thread) {
        return Arrays.stream(thread.getStackTrace()).anyMatch(at -> at.getClassName().startsWith(DRIVER_PACKAGE));
    }

    private static void warnIfOff(Class<?> driver) {
        if (!driver.getName().startsWith(DRIVER_PACKAGE) && !WARNED.getAndSet(true)) {
            LOG.warn("the check for a silent database is off, since it does not know the driver " + driver.getName()
                + "; give the driver a socketTimeout");
        }
    }

    /** Asks through a second connection. False also if that fails. */
    private boolean isServerBusy() {
        try {
            return askAbout(shared, transaction, IS_BUSY).isPresent();
        } catch (SQLException error) {
            LOG.warn("could not ask whether the database is still at work: " + Fault.nameOf(error));
            return false;
        }
    }

    /** Runs a query about the transaction's pid on a second connection, and returns the first pid that it finds. */
    public static OptionalInt askAbout(SharedState shared, Transaction transaction, String query) throws SQLException {
        try (Connection secondConnection = shared.dataSource().getConnection()) {
            int usual = secondConnection.getNetworkTimeout();
            secondConnection.setNetworkTimeout(Runnable::run, ANSWER_MILLIS);
            OptionalInt found = transaction.runsOn(secondConnection)
                ? firstPid(secondConnection, query, transaction.pid())
                : firstPidAsLogin(secondConnection, query, transaction.pid());
            secondConnection.setNetworkTimeout(Runnable::run, usual);
            return found;
        }
    }

    private static OptionalInt firstPidAsLogin(Connection connection, String query, int pid) throws SQLException {
        boolean autoCommit = connection.getAutoCommit();
        connection.setAutoCommit(false);
        try (Statement statement = connection.createStatement()) {
            statement.execute(AS_LOGIN);
            return firstPid(connection, query, pid);
        } finally {
            if (!connection.isClosed()) {
                connection.rollback();
                connection.setAutoCommit(autoCommit);
            }
        }
    }

    private static OptionalInt firstPid(Connection connection, String query, int pid) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(query)) {
            statement.setInt(1, pid);
            try (ResultSet rows = statement.executeQuery()) {
                return rows.next() ? OptionalInt.of(rows.getInt(1)) : OptionalInt.empty();
            }
        }
    }

    private synchronized void disconnect() {
        if (!watching) {
            return;
        }
        LOG.warn("the database is silent; closing the connection");
        hasCut = true;
        try {
            transaction.abort();
        } catch (SQLException error) {
            LOG.warn("could not close it: " + Fault.nameOf(error));
        }
    }
}
