package idem.internal.common;

import idem.Misuse;
import idem.Unavailable;
import java.sql.SQLException;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;
import org.springframework.jdbc.CannotGetJdbcConnectionException;
import org.springframework.transaction.CannotCreateTransactionException;

/** Judges a database error by where it arose. That comes before its SQLSTATE, which a proxy chooses freely. */
public final class Outages {
    /** The driver gives 08004 to a login that it cannot complete. */
    private static final Pattern REFUSAL_STATES = Pattern.compile("(28|3D|42|08004).*");
    private static final Pattern REFUSAL_TEXTS = Pattern.compile("authentication failed|no such (user|database)");
    private static final Pattern SESSION_TIMEOUTS = Pattern.compile("25P03|25P04");

    /** PgBouncer has this SQLSTATE for all its errors, and may log in to the server only at the first statement. */
    private static final String OF_POOLER = "08P01";

    private Outages() {
    }

    /**
     * An error at login is an outage, unless it is a refusal. So is one that has ended the session, which a transaction
     * reports as Unavailable, except for the server's time limits: the same transaction would exceed them again.
     */
    static boolean hasNoSession(Throwable error) {
        boolean isTimeout = SESSION_TIMEOUTS.matcher(Fault.sqlState(error)).matches();
        boolean isLost = Fault.has(error, Unavailable.class) && !isTimeout;
        return (isOfLogin(error) || isLost) && !isRefusedLogin(error);
    }

    public static boolean isRefusedLogin(Throwable error) {
        return (isOfLogin(error) || OF_POOLER.equals(Fault.sqlState(error))) && isRefusal(error);
    }

    /** For an error that is known to be of a login. */
    public static boolean isRefusal(Throwable error) {
        return REFUSAL_STATES.matcher(Fault.sqlState(error)).matches() || Fault.causes(error).stream().anyMatch(cause ->
            cause instanceof SQLException && REFUSAL_TEXTS.matcher(String.valueOf(cause.getMessage())).find());
    }

    /**
     * Whether an error that is no outage is still worth waiting for, so as to store a provider's answer. Behind a lazy
     * proxy, only the transaction knows that the error is of a login.
     */
    public static boolean maySoonBeRepaired(Throwable error, boolean hadConnection) {
        boolean isRefused = hadConnection ? isRefusedLogin(error) : isRefusal(error);
        return !Fault.has(error, Misuse.class) && (isRefused || Fault.INTERNAL_ERROR.equals(Fault.sqlState(error)));
    }

    /** HikariCP closes a connection after any 0A000, so that a mistake in the SQL looks like a lost session. */
    public static boolean evictsHealthyConnection(Throwable error) {
        return "0A000".equals(Fault.sqlState(error)) && Fault.causes(error).stream().noneMatch(Outages::isFatal);
    }

    private static boolean isFatal(Throwable cause) {
        return cause instanceof PSQLException sql && sql.getServerErrorMessage() != null
            && "FATAL".equals(sql.getServerErrorMessage().getSeverity());
    }

    private static boolean isOfLogin(Throwable error) {
        return Fault.has(error, CannotCreateTransactionException.class)
            || Fault.has(error, CannotGetJdbcConnectionException.class);
    }
}
