package idem.internal.common;

import idem.Misuse;
import idem.Unavailable;
import idem.Unhandled;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;

/** Decides which messages of exceptions may be logged. Any other could quote a body or a credential. */
public final class Redaction {
    /**
     * A SQLSTATE and a message that names a missing table, function, privilege or argument, or a refused login.
     * Applications raise some of these states too, with messages of their own.
     */
    private static final Pattern SAFE_SERVER_MESSAGE = Pattern.compile("(42703|42883|42P01|3D000|3F000|28P01) "
        + "|42501 permission denied for |28000 (role \"|no pg_hba)|22004 \\w+ must not ");

    /** Not a subclass, since logs and dead letters show an exception's class. */
    private static final Set<Throwable> MARKED =
        Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    private Redaction() { }

    /** Marks an exception of a standard class whose message is the package's own, and quotes no data. */
    public static <E extends Exception> E safeToLog(E error) {
        MARKED.add(error);
        return error;
    }

    /** What a log or a span gets in place of this exception. */
    public static RedactedException redacted(Throwable error) {
        List<Throwable> causes = Fault.causes(error);
        RedactedException redacted = null;
        for (int i = causes.size() - 1; i >= 0; i--) {
            redacted = new RedactedException(causes.get(i), safeText(causes.get(i)), redacted);
        }
        return redacted;
    }

    private static String safeText(Throwable error) {
        if (error instanceof PSQLException sql && sql.getServerErrorMessage() != null) {
            String message = sql.getServerErrorMessage().getMessage();
            return SAFE_SERVER_MESSAGE.matcher(sql.getSQLState() + " " + message).lookingAt() ? ": " + message : "";
        }
        return isSafeToLog(error) ? ": " + error.getMessage() : Statements.adviceIn(error).map(": "::concat).orElse("");
    }

    private static boolean isSafeToLog(Throwable error) {
        return error instanceof Misuse || error instanceof Unhandled || error instanceof Unavailable
            || MARKED.contains(error);
    }
}
