package idem.internal.requests;

import idem.Misuse;
import idem.NotSent;
import idem.internal.common.Fault;
import java.io.InterruptedIOException;
import java.net.ConnectException;
import java.nio.channels.UnresolvedAddressException;
import java.util.Optional;

/**
 * What has come of a call: the provider's definite result, or null and the reason for operators.
 *
 * @param error what send has thrown, or else null
 * @param isTried whether idem ran send at all
 */
public record Answer<R>(R result, String reason, Throwable error, boolean isTried) {
    public static <R> Answer<R> of(R result) {
        return new Answer<>(result, "no definite answer", null, true);
    }

    static <R> Answer<R> none(String reason) {
        return new Answer<>(null, reason, null, true);
    }

    static <R> Answer<R> notTried(String reason) {
        return new Answer<>(null, reason, null, false);
    }

    static <R> Answer<R> ofError(Throwable error) {
        if (error instanceof NotSent) {
            String reason = error.getCause() == null ? "not sent" : "not sent: " + reasonOf(error.getCause());
            return new Answer<>(null, reason, error, true);
        }
        return new Answer<>(null, reasonOf(error), error, true);
    }

    /** As send has thrown it, or else null. */
    NotSent notSent() {
        return error instanceof NotSent notSent ? notSent : null;
    }

    boolean isUnsent() {
        return notSent() != null || !isTried;
    }

    /** Whether the error of send points to the program. Data can cause class 42 too, but a stop loses nothing. */
    boolean showsMistake() {
        return error != null && notSent() == null && (Fault.has(error, LinkageError.class)
            || Fault.has(error, Misuse.class) || Fault.sqlState(error).startsWith("42"));
    }

    /** The class and the kind of failure, but never the message, which may quote the request. */
    private static String reasonOf(Throwable error) {
        String name = error.getClass().getSimpleName();
        Optional<Integer> status = Fault.causes(error).stream().flatMap(cause -> HttpStatuses.ofError(cause).stream())
            .findFirst();
        if (status.isPresent()) {
            return name + ": HTTP " + status.get();
        }
        // The JDK's client has a ConnectException also behind a timeout, and for a host that it can't resolve.
        if (Fault.causes(error).stream().anyMatch(cause -> isTimeout(cause))) {
            return name.contains("Timeout") ? name : name + ": timeout";
        }
        if (Fault.has(error, ConnectException.class) && !Fault.has(error, UnresolvedAddressException.class)) {
            return name + ": connection refused";
        }
        return name;
    }

    private static boolean isTimeout(Throwable error) {
        return error.getClass().getSimpleName().contains("Timeout")
            || error instanceof InterruptedIOException && "timeout".equals(error.getMessage());     // OkHttp's
    }
}
