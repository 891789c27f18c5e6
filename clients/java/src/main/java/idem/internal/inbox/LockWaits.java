package idem.internal.inbox;

import idem.internal.common.Fault;
import idem.internal.common.Reply;
import idem.internal.transactions.SharedState;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.Watchdog;
import java.sql.SQLException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.RowMapper;

/** Calls the functions that can wait for another member's transaction. In a consumer, that wait is bounded. */
public final class LockWaits {
    static final String ANSWER = "answer";

    /** A select list is evaluated from left to right, so the effect gets the application's timeout back. */
    private static final String BOUNDED = """
        SELECT set_config('lock_timeout', '200ms', true) AS bound, %s AS answer,
            set_config('lock_timeout', own, true) AS restored
        FROM current_setting('lock_timeout') AS own""";
    private static final String BEGIN =
        "SELECT idem_begin_messages(?::text, ?::text, ?::text, ?::text, ?::text) AS answer";
    private static final String BEGIN_IN_GROUP =
        "SELECT idem_begin_messages_in_group(?::text, ?::text, ?::text, ?::text, ?::text) AS answer";
    private static final String BLOCKER = "SELECT unnest(pg_blocking_pids(?))";
    private static final int ASK_AFTER_MILLIS = 80;

    /** The wait has reached its bound. */
    static final class Blocked extends RuntimeException {
        private static final long serialVersionUID = 1;

        Blocked(Integer pid, Throwable cause) {
            super("waits for another transaction" + (pid == null ? "" : " (pid " + pid + ")"), cause);
        }
    }

    private record OnServer<T>(String server, T answer) { }

    private final SharedState shared;
    private final boolean bounded;
    private final Caller caller;
    private boolean wasBlocked;

    LockWaits(SharedState shared, boolean bounded, Caller caller) {
        this.shared = shared;
        this.bounded = bounded;
        this.caller = caller;
    }

    /** For work that was blocked in an earlier call: the next wait finds out by whom. */
    public void expectBlocker() {
        wasBlocked = true;
    }

    /** Stores the ids of messages. The function for a group bounds its own wait, and names the server. */
    Reply beginMessages(Transaction transaction, Object... values) throws InterruptedException {
        Supplier<Reply> query = () -> transaction.ask(bounded ? BEGIN_IN_GROUP : BEGIN, (reply, _) -> reply, values);
        Reply found = bounded ? reportingBlocker(transaction, query) : query.get();
        if (caller.isLane()) {
            caller.requireServer(found.text("server"));
        }
        return found;
    }

    /** Like {@link #select}, for a message's first statement. In a lane, it also checks which server has answered. */
    <T> T selectFirst(Transaction transaction, String expression, RowMapper<T> mapper, Object... values)
            throws InterruptedException {
        if (!caller.isLane()) {
            return select(transaction, expression, mapper, values);
        }
        OnServer<T> found = select(transaction, "inbox_server() AS server, " + expression, onServer(mapper), values);
        caller.requireServer(found.server());
        return found.answer();
    }

    /** The mapper finds the expression's value in the column {@link #ANSWER}. */
    public <T> T select(Transaction transaction, String expression, RowMapper<T> mapper, Object... values) {
        if (!bounded) {
            return transaction.queryOne("SELECT " + expression + " AS answer", mapper, values);
        }
        return reportingBlocker(transaction, () -> transaction.queryOne(BOUNDED.formatted(expression), mapper, values));
    }

    private static <T> RowMapper<OnServer<T>> onServer(RowMapper<T> mapper) {
        return (row, n) -> new OnServer<>(row.getString("server"), mapper.mapRow(row, n));
    }

    private <T> T reportingBlocker(Transaction transaction, Supplier<T> query) {
        var blocker = new AtomicReference<Integer>();
        Future<?> search = wasBlocked
            ? shared.timers().schedule(() -> findBlocker(transaction, blocker), ASK_AFTER_MILLIS, TimeUnit.MILLISECONDS)
            : null;
        try {
            return query.get();
        } catch (DataAccessException error) {
            wasBlocked = "55P03".equals(Fault.sqlState(error));
            throw wasBlocked ? new Blocked(blocker.get(), error) : error;
        } finally {
            if (search != null) {
                search.cancel(true);    // it may be waiting for the pool
            }
        }
    }

    private void findBlocker(Transaction transaction, AtomicReference<Integer> blocker) {
        try {
            Watchdog.askAbout(shared, transaction, BLOCKER).ifPresent(blocker::set);
        } catch (SQLException error) {
            LogFactory.getLog("idem").debug("could not ask which transaction blocks: " + Fault.nameOf(error));
        }
    }
}
