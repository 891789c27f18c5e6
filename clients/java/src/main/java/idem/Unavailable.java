package idem;

import idem.internal.common.Responses;

/**
 * Thrown when the database could not complete a request, as in an outage, a deadlock or a statement timeout. The
 * request may or may not have been committed, and the client can safely send it again with the same key.
 *
 * <p>Spring MVC answers it with a 503 by itself. A catch-all {@code @ExceptionHandler} of yours would get it first, so
 * put this one beside that:
 *
 * <pre>{@code
 * @ExceptionHandler
 * ResponseEntity<byte[]> unavailable(Unavailable error) {
 *     return error.response().toEntity();
 * }
 * }</pre>
 */
public final class Unavailable extends RuntimeException {
    private static final long serialVersionUID = 1;

    /**
     * Creates the exception, for example for a mock in a test.
     *
     * @param message the text for the log, which is not sent to the client
     * @param cause the original error, or null
     */
    public Unavailable(String message, Throwable cause) {
        super(message, cause);
    }

    /**
     * Returns the response to send to the client.
     *
     * @return a 503 with {@code retry-after: 1}, and a problem document (RFC 9457) with the code {@code try_again}
     */
    public Response response() {
        return Responses.tryAgain();
    }
}
