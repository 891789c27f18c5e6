package idem;

import java.util.List;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;

/** Stands for an exception in the log. It has its class, frames and causes, but no message that may quote data. */
final class Origin extends Exception {
    private static final long serialVersionUID = 1;

    /**
     * A SQLSTATE and a message that names a missing table, function, privilege or argument, or a refused login.
     * Applications raise some of these states too, with messages of their own.
     */
    private static final Pattern NAMING = Pattern.compile("(42703|42883|42P01|3D000|3F000|28P01) "
        + "|42501 permission denied for |28000 (role \"|no pg_hba)|22004 \\w+ must not ");

    /** These throw exceptions of standard classes, with messages of their own. */
    private static final List<Class<?>> THROWERS = List.of(Call.class, Inbox.class, Owner.class, Transaction.class);

    private Origin(Throwable error, Origin cause) {
        super(error.getClass().getName() + safeText(error), cause);
        setStackTrace(error.getStackTrace());
    }

    static Origin of(Throwable error) {
        List<Throwable> causes = Fault.causes(error);
        Origin origin = null;
        for (int i = causes.size() - 1; i >= 0; i--) {
            origin = new Origin(causes.get(i), origin);
        }
        return origin;
    }

    private static String safeText(Throwable error) {
        if (error instanceof PSQLException sql && sql.getServerErrorMessage() != null) {
            String message = sql.getServerErrorMessage().getMessage();
            return NAMING.matcher(sql.getSQLState() + " " + message).lookingAt() ? ": " + message : "";
        }
        if (Statements.isNotInstalled(error)) {
            return ": " + Statements.NOT_INSTALLED;
        }
        return isOwn(error) ? ": " + error.getMessage() : "";
    }

    private static boolean isOwn(Throwable error) {
        StackTraceElement[] frames = error.getStackTrace();
        boolean isStandard = error instanceof IllegalArgumentException || error instanceof IllegalStateException;
        return error instanceof Misuse || error instanceof Unhandled || error instanceof Unavailable
            || isStandard && frames.length > 0
                && THROWERS.stream().anyMatch(type -> type.getName().equals(frames[0].getClassName()));
    }
}
