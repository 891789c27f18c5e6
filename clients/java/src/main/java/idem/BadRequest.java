package idem;

import idem.internal.common.Responses;

/**
 * Thrown when the client's idempotency key is missing or malformed, its body is not valid JSON, or its path has a NUL
 * or half of a surrogate pair. Nothing has been stored.
 *
 * <p>Spring MVC answers it with a 400 by itself. A catch-all {@code @ExceptionHandler} of yours would get it first, so
 * put this one beside that:
 *
 * <pre>{@code
 * @ExceptionHandler
 * ResponseEntity<byte[]> badRequest(BadRequest error) {
 *     return error.response().toEntity();
 * }
 * }</pre>
 */
public final class BadRequest extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** What is wrong with the request. */
    private final String code;

    /** The response's detail, or null for the general one. */
    private final String detail;

    /**
     * Creates the exception, for example for a mock in a test.
     *
     * @param code what is wrong with the request: one of the values of {@link #code()}, or a code of your own
     */
    public BadRequest(String code) {
        this(code, null);
    }

    /**
     * Creates the exception with a detail of its own. For a body that idem refuses, that names the cause.
     *
     * @param code what is wrong with the request: one of the values of {@link #code()}, or a code of your own
     * @param detail a sentence for the client, or null for the general one for that code
     */
    public BadRequest(String code, String detail) {
        super(code);
        this.code = code;
        this.detail = detail;
    }

    /**
     * Returns what is wrong with the request.
     *
     * @return {@code idempotency_key_missing}, {@code idempotency_key_malformed} or {@code request_malformed}, if the
     *     package has thrown the exception
     */
    public String code() {
        return code;
    }

    /**
     * Returns the response to send to the client.
     *
     * @return a 400 with a problem document (RFC 9457) that has the code
     */
    public Response response() {
        return switch (code) {
            case "idempotency_key_missing" -> problem("Idempotency-Key missing",
                "This operation needs an Idempotency-Key header. "
                    + "Make a new key for each new request, and keep it for retries.");
            case "idempotency_key_malformed" -> problem("Idempotency-Key malformed",
                "Send one Idempotency-Key header, with a key of 1 to 255 characters and without control characters."
                + " A comma is not allowed, unless the key is in double quotes.");
            case "request_malformed" -> problem("Request malformed", "The body of the request is not valid.");
            default -> problem("Bad request", "The request is not valid.");
        };
    }

    private Response problem(String title, String generalDetail) {
        return Responses.problem(400, code, title, detail == null ? generalDetail : detail);
    }
}
