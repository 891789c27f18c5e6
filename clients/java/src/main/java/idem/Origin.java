package idem;

import java.util.List;
import java.util.Set;
import org.postgresql.util.PSQLException;

/** Stands for an exception in the log. It has its class, frames and causes, but no message that may quote data. */
final class Origin extends Exception {
    private static final long serialVersionUID = 1;

    /** Their messages name a missing table, function, privilege or argument, or a refused login. */
    private static final Set<String> NAMING_STATES =
        Set.of("42501", "42703", "42883", "42P01", "3D000", "3F000", "28000", "28P01", "22004");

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
            return NAMING_STATES.contains(sql.getSQLState()) ? ": " + sql.getServerErrorMessage().getMessage() : "";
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
