package idem.internal.common;

import idem.Misuse;
import idem.Unavailable;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.time.DateTimeException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.postgresql.util.PSQLException;
import org.postgresql.util.PSQLWarning;
import org.postgresql.util.ServerErrorMessage;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.transaction.NestedTransactionNotSupportedException;

/** Whose fault an exception is, as in the table of docs/packages.md, however deeply a framework has wrapped it. */
public enum Fault {
    /** Contention or the environment. */
    TRANSIENT,
    /** The manual's ambiguous error, which may be either the environment's or the input's. */
    DOUBTFUL,
    /** The manual's configuration error: every input would fail. */
    DEPLOYMENT,
    /** The input's. */
    INPUT,
    /** The input's, and no retry can help. */
    MALFORMED;

    static final String INTERNAL_ERROR = "XX000";

    private static final String READ_ONLY = "25006";
    private static final String LIMIT_EXCEEDED = "53400";       // such as temp_file_limit

    /** The driver gives 08004 to a login that it cannot complete. */
    private static final Pattern DEPLOYMENT_STATES = Pattern.compile("(42|28|3D|3F|55000|XX|08004).*");
    private static final Pattern TRANSIENT_STATES = Pattern.compile("(40001|40P01|55P03|08|53|58|57P|25006).*");
    private static final Pattern CONTENTION_STATES = Pattern.compile("40001|40P01|55P03");
    private static final Pattern TIMEOUT_STATES = Pattern.compile("57014|25P03|25P04");
    private static final Pattern MALFORMED_STATES = Pattern.compile("(22|ID006|ID009|ID010).*");

    /** With the server's function, since others raise these states too, for mistakes in the SQL. */
    private static final List<String> STALE_STATEMENT = List.of("0A000 RevalidateCachedQuery",
        "26000 FetchPreparedStatement", "26000 exec_bind_message", "26000 exec_describe_statement_message");

    /**
     * Citus has no SQLSTATE for a worker node that is lost during a transaction, and reports an internal error.
     * ReportCopyError also reports a node's other errors in a bulk insert, such as a violated constraint.
     */
    private static final List<String> OF_CITUS_WORKER = List.of(
        "XX000 CheckRemoteTransactionsHealth",
        "XX000 ErrorIfPostCommitFailedShardPlacements",
        "XX000 FetchRemoteIntermediateResult",
        "XX000 FinishRemoteTransactionPrepare",
        "XX000 MarkRemoteTransactionFailed",
        "XX000 ReportCopyError",
        "XX000 ReportResultError",
        "XX000 ScheduleNextPlacementExecution",
        "XX000 fetch_intermediate_results");

    /** Exceptions of libraries that may be absent. */
    private static final List<String> HTTP_ERRORS = List.of(
        "org.springframework.web.client.RestClientException",
        "org.springframework.web.reactive.function.client.WebClientException");
    private static final List<String> PARSER_ERRORS = List.of(
        "com.fasterxml.jackson.core.JacksonException", "tools.jackson.core.JacksonException",
        "com.google.protobuf.InvalidProtocolBufferException",
        "org.springframework.messaging.handler.annotation.support.MethodArgumentNotValidException");

    /** A schema registry's deserializers raise these too, while the registry is unavailable. */
    private static final List<String> KAFKA_RETRIABLE = List.of("org.apache.kafka.common.errors.RetriableException");

    /** A bad query or mapping; the libraries raise them like faults of the input. */
    private static final List<String> PROGRAM_ERRORS = List.of(
        "org.hibernate.query.SemanticException", "org.hibernate.query.SyntaxException",
        "com.fasterxml.jackson.databind.exc.InvalidDefinitionException",
        "tools.jackson.databind.exc.InvalidDefinitionException");

    public static Fault of(Throwable error) {
        String state = sqlState(error);
        if (Outages.isRefusedLogin(error) || has(error, Misuse.class)
                || has(error, NestedTransactionNotSupportedException.class) || hasAny(error, PROGRAM_ERRORS)) {
            return DEPLOYMENT;
        }
        if (Outages.hasNoSession(error)) {
            return TRANSIENT;
        }
        if (DEPLOYMENT_STATES.matcher(state).matches()) {
            return isRaisedAs(error, OF_CITUS_WORKER) ? DOUBTFUL : DEPLOYMENT;
        }
        if (TRANSIENT_STATES.matcher(state).matches()) {
            return TRANSIENT;
        }
        if (isLikeTimeout(error) || hasAny(error, HTTP_ERRORS)) {
            return DOUBTFUL;
        }
        if (MALFORMED_STATES.matcher(state).matches() || hasAny(error, PARSER_ERRORS)
                || error instanceof IllegalArgumentException || error instanceof DateTimeException) {
            return MALFORMED;
        }
        if (has(error, IOException.class) || has(error, TimeoutException.class)
                || has(error, OptimisticLockingFailureException.class) || hasAny(error, KAFKA_RETRIABLE)) {
            return DOUBTFUL;
        }
        return INPUT;
    }

    /** The exception that the caller of a request gets. */
    public static Exception forRequest(Exception error) {
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        if (isRetryable(error) && !(error instanceof Unavailable)) {
            return new Unavailable("the database is unavailable: " + nameOf(error), error);
        }
        return error;
    }

    /** Whether it is the database's, and a retry may help. */
    public static boolean isRetryable(Throwable error) {
        return of(error) == TRANSIENT || isLikeTimeout(error);
    }

    public static boolean isOutage(Throwable error) {
        return of(error) == TRANSIENT && !CONTENTION_STATES.matcher(sqlState(error)).matches();
    }

    /** Whether another transaction was in the way. */
    public static boolean isContention(Throwable error) {
        return of(error) == TRANSIENT && !isOutage(error);
    }

    /** Whether it may pass, and other transactions can commit meanwhile: a timeout or a conflict, but no outage. */
    public static boolean isSetback(Throwable error) {
        boolean isInternal = of(error) == DEPLOYMENT && INTERNAL_ERROR.equals(sqlState(error));
        return of(error) == DOUBTFUL || isInternal || isContention(error) || LIMIT_EXCEEDED.equals(sqlState(error));
    }

    /** A server that refuses writes may have become a standby. */
    public static boolean needsNewConnection(Throwable error) {
        return READ_ONLY.equals(sqlState(error)) || isStale(error);
    }

    public static RuntimeException unchecked(Exception error) {
        return error instanceof RuntimeException runtime ? runtime : new UndeclaredThrowableException(error);
    }

    /** That of the innermost cause that has one, or else empty. */
    public static String sqlState(Throwable error) {
        String state = "";
        for (Throwable cause : causes(error)) {
            if (cause instanceof SQLException sql && sql.getSQLState() != null) {
                state = sql.getSQLState();
            }
        }
        return state;
    }

    /** The argument that one of idem's functions has refused, or else null. */
    public static String argument(Throwable error) {
        return fieldOf(error, ServerErrorMessage::getColumn);
    }

    /** The server's primary message, without its detail and context, or else null. It may quote data. */
    public static String serverMessage(Throwable error) {
        return fieldOf(error, ServerErrorMessage::getMessage);
    }

    private static String fieldOf(Throwable error, Function<ServerErrorMessage, String> field) {
        for (Throwable cause : causes(error)) {
            if (cause instanceof PSQLException sql && sql.getServerErrorMessage() != null) {
                return field.apply(sql.getServerErrorMessage());
            }
        }
        return null;
    }

    /** Safe to log, unlike the message, which may quote data. */
    public static String nameOf(Throwable error) {
        String state = sqlState(error);
        return state.isEmpty() ? error.getClass().getSimpleName() : state;
    }

    /** What to repair after a configuration error. These texts name objects and settings, and quote no data. */
    public static String adviceOf(Throwable error) {
        for (Throwable cause : causes(error)) {
            if (cause instanceof Misuse) {
                return cause.getMessage();
            }
            if (cause instanceof PSQLException sql && sql.getServerErrorMessage() != null) {
                return sql.getServerErrorMessage().getMessage();
            }
        }
        return "";
    }

    /** By the server's function, since the text may be translated. */
    public static boolean isFromStandbyWait(SQLWarning warning) {
        return warning instanceof PSQLWarning server
            && "SyncRepWaitForLSN".equals(server.getServerErrorMessage().getRoutine());
    }

    private static boolean isLikeTimeout(Throwable error) {
        return TIMEOUT_STATES.matcher(sqlState(error)).matches() || isStale(error);
    }

    /** Whether a statement was prepared before a migration, or on another connection of a pooler. */
    private static boolean isStale(Throwable error) {
        return isRaisedAs(error, STALE_STATEMENT);
    }

    private static boolean isRaisedAs(Throwable error, List<String> statesAndRoutines) {
        return causes(error).stream().anyMatch(cause -> cause instanceof PSQLException sql
            && sql.getServerErrorMessage() != null
            && statesAndRoutines.contains(sql.getSQLState() + " " + sql.getServerErrorMessage().getRoutine()));
    }

    public static boolean has(Throwable error, Class<?> type) {
        return causes(error).stream().anyMatch(type::isInstance);
    }

    private static boolean hasAny(Throwable error, List<String> typeNames) {
        for (Throwable cause : causes(error)) {
            for (Class<?> type = cause.getClass(); type != null; type = type.getSuperclass()) {
                if (typeNames.contains(type.getName())) {
                    return true;
                }
            }
        }
        return false;
    }

    public static List<Throwable> causes(Throwable error) {
        List<Throwable> causes = new ArrayList<>();
        for (Throwable cause = error; cause != null && !causes.contains(cause); cause = cause.getCause()) {
            causes.add(cause);
        }
        return causes;
    }
}
