package idem;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.util.concurrent.Callable;
import org.postgresql.PGConnection;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** One transaction of Spring's manager, which returns only if it has really committed. */
final class Transaction {
    interface Body<T> {
        T run(Transaction transaction) throws Exception;
    }

    interface Step {
        void run() throws Exception;
    }

    private interface DriverCall {
        void run() throws SQLException;
    }

    private static final String IDENTIFY = "SELECT pg_current_xact_id()::text, pg_backend_pid()";

    /** It fails if a callback hid an error, after which COMMIT would silently roll back. And it lets warnings pass. */
    private static final String BEFORE_COMMIT = """
        SELECT pg_current_xact_id_if_assigned()::text, CASE current_setting('client_min_messages')
            WHEN 'error' THEN set_config('client_min_messages', 'warning', true) END""";

    private final Database database;
    private final PlatformTransactionManager manager;

    private Connection connection;      // as the pool lends it
    private volatile Connection driver; // the one behind it
    private volatile int pid;
    private String xid;                 // in which the first callback began
    private Runnable afterCommit = () -> { };
    private boolean committing;
    private boolean committed;
    private boolean lost;

    Transaction(Database database, PlatformTransactionManager manager) {
        this.database = database;
        this.manager = manager;
    }

    /** Rolls back after any exception. A lost session is reported as {@link Unavailable}. */
    <T> T run(Body<T> body) throws Exception {
        if (TransactionSynchronizationManager.isActualTransactionActive()) {
            throw new Misuse("idem has to commit, but a transaction is already open; "
                + "remove @Transactional from the methods and tests that lead here");
        }
        TransactionStatus status = manager.getTransaction(TransactionDefinition.withDefaults());
        try {
            connect();
            T result = body.run(this);
            commit(status);
            return result;
        } catch (Exception error) {
            rollBack(status, error);
            throw lost ? new Unavailable("the database session was lost", error) : error;
        } catch (Error error) {
            rollBack(status, error);
            throw error;
        }
    }

    JdbcTemplate jdbc() {
        return database.jdbc();
    }

    /** Runs the application's code, which must leave the transaction open. */
    <T> T call(Callable<T> callback) throws Exception {
        if (xid == null) {
            jdbc().query(IDENTIFY, row -> {
                xid = row.getString(1);
                pid = row.getInt(2);    // behind a pooler, the driver does not know it
            });
        }
        return callback.call();
    }

    void perform(Step callback) throws Exception {
        call(() -> {
            callback.run();
            return null;
        });
    }

    /** Has an action run after the commit, while the connection is still ours: the pool's queue may be long. */
    void afterCommit(Runnable action) {
        afterCommit = action;
    }

    /** Runs statements in another transaction on the same connection. Only for the action of {@link #afterCommit}. */
    void again(Runnable statements) {
        onDriver(() -> {
            boolean autoCommit = connection.getAutoCommit();
            connection.setAutoCommit(false);
            try {
                statements.run();
                prepareCommit();
                connection.commit();
                requireReplicated();
            } finally {
                if (!driver.isClosed()) {
                    connection.rollback();
                    connection.setAutoCommit(autoCommit);
                }
            }
        });
    }

    boolean isCommitted() {
        return committed;
    }

    /** Whether the session was lost after a callback had begun, and before COMMIT was sent. */
    boolean isLostInCallback() {
        return lost && xid != null && !committing;
    }

    /** That of the backend; 0 until there is a connection. */
    int pid() {
        return pid;
    }

    /** Closes the socket. Any thread may call it. */
    void abort() throws SQLException {
        driver.abort(Runnable::run);
    }

    private void connect() {
        if (!database.hasTransaction()) {
            throw new Misuse("the transaction manager does not manage idem's data source; "
                + "declare an Idem bean with the two that belong together");
        }
        connection = DataSourceUtils.getConnection(database.dataSource());
        onDriver(() -> {
            PGConnection postgres = connection.unwrap(PGConnection.class);
            driver = (Connection) postgres;
            pid = postgres.getBackendPID();
        });
    }

    private void commit(TransactionStatus status) {
        if (status.isRollbackOnly()) {
            throw new IllegalStateException("a callback has asked for a rollback, or has hidden an error");
        }
        status.flush();
        TransactionSynchronizationManager.registerSynchronization(new CommitCheck());   // last, after the application's
        manager.commit(status);
        if (!committed) {
            throw new IllegalStateException("the transaction manager has rolled back");
        }
    }

    private void rollBack(TransactionStatus status, Throwable error) {
        try {
            lost = driver != null && driver.isClosed();
            if (!status.isCompleted() && Fault.READ_ONLY.equals(Fault.sqlState(error))) {
                abort();    // the server may have become a standby, and the pool would keep lending this connection
            }
        } catch (SQLException another) {
            error.addSuppressed(another);
        }
        try {
            if (!status.isCompleted()) {
                manager.rollback(status);
            }
        } catch (RuntimeException another) {
            error.addSuppressed(another);
        }
    }

    /** Returns the transaction's id, if it has one. */
    private String prepareCommit() {
        String current = jdbc().queryForObject(BEFORE_COMMIT, (row, n) -> row.getString(1));
        onDriver(connection::clearWarnings);
        return current;
    }

    /** A cancelled wait for the standby is a mere warning. */
    private void requireReplicated() throws SQLException {
        if (connection.isClosed()) {
            throw new Misuse("the connection was released with the commit, before its outcome could be checked; "
                + "leave hibernate.connection.handling_mode to Spring");
        }
        for (SQLWarning warning = connection.getWarnings(); warning != null; warning = warning.getNextWarning()) {
            if (Fault.isFromStandbyWait(warning)) {
                throw new Unavailable("the wait for the standby was cancelled, so a failover could lose this commit",
                    null);
            }
        }
    }

    private static void onDriver(DriverCall call) {
        try {
            call.run();
        } catch (SQLException error) {
            throw new UncategorizedSQLException("idem's transaction", null, error);
        }
    }

    private final class CommitCheck implements TransactionSynchronization {
        @Override
        public void beforeCommit(boolean readOnly) {
            String current = prepareCommit();
            if (xid != null && !xid.equals(current)) {
                throw new IllegalStateException("a callback has ended the transaction");
            }
            committing = true;
        }

        @Override
        public void afterCommit() {
            onDriver(Transaction.this::requireReplicated);
            committed = true;
            afterCommit.run();
        }
    }
}
