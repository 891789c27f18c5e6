package idem;

import java.time.Duration;

/**
 * Throw this from a call's {@link Call.Send send} if the provider has certainly not acted, so that the call is tried
 * again later. That is so after a refused connection, a 401, a 429, or a 403 that concerns your account, provided that
 * the client's own retries and redirects are off.
 * <strong>Never throw it after a reset, a read timeout or a 5xx,</strong> or the provider may act twice.
 *
 * <p>This example uses the JDK's {@code HttpClient}, which by default neither repeats a POST that it has sent nor
 * follows a redirect. Other clients may wrap the {@code ConnectException}, as Spring's do, so try yours against a
 * closed port.
 *
 * <pre>{@code
 * HttpClient client = HttpClient.newHttpClient();
 *
 * Call.Send<Sms, String> send = (attempt, left) -> {
 *     HttpRequest request = HttpRequest.newBuilder(gatewayUri).timeout(left).header("Content-Type", "application/json")
 *         .POST(HttpRequest.BodyPublishers.ofString(json.writeValueAsString(attempt.context()))).build();
 *     HttpResponse<String> response;
 *     try {
 *         response = client.send(request, HttpResponse.BodyHandlers.ofString());
 *     } catch (ConnectException refused) {
 *         throw new NotSent(refused);
 *     }
 *     if (response.statusCode() == 401 || response.statusCode() == 429) {
 *         throw new NotSent(Duration.ofSeconds(30));
 *     }
 *     if (response.statusCode() >= 300) {
 *         throw new IOException("the gateway has answered " + response.statusCode());
 *     }
 *     return response.body();
 * };
 * }</pre>
 *
 * <p>If the provider will always refuse this one call, as for an invalid recipient, return that refusal as the result
 * instead. Otherwise the call is tried again and again.
 *
 * <p>It has this effect in {@link Call#work(int) Call.work} and {@link Call#recover() Call.recover}. In
 * {@code Call.run}, it counts like any other exception of {@code send}. A call with a {@code dedupWindow} is tried
 * again only until that window ends, and then becomes UNKNOWN even if no attempt was sent.
 */
public final class NotSent extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Duration SHORTEST_DELAY = Duration.ofSeconds(1);
    private static final Duration LONGEST_DELAY = Duration.ofDays(365);

    /** The time until the next try as it was given, or null. */
    private final Duration delay;

    /** Creates the exception. The next try comes after the call's {@link Call.Builder#backoff(Duration) backoff}. */
    public NotSent() {
        this(null, null);
    }

    /**
     * Creates the exception with a cause. The next try comes after the call's
     * {@link Call.Builder#backoff(Duration) backoff}.
     *
     * @param cause the client's error, or null. Its class and the kind of failure are stored for operators, but not its
     *     message
     */
    public NotSent(Throwable cause) {
        this(cause, null);
    }

    /**
     * Creates the exception with the time until the next try, for example from a {@code Retry-After} header.
     *
     * @param delay the time to wait, which is limited to between a second and a year, or null for the call's backoff
     */
    public NotSent(Duration delay) {
        this(null, delay);
    }

    /**
     * Creates the exception with a cause and the time until the next try.
     *
     * @param cause the client's error, or null. Its class and the kind of failure are stored for operators, but not its
     *     message
     * @param delay the time to wait, which is limited to between a second and a year, or null for the call's backoff
     */
    public NotSent(Throwable cause, Duration delay) {
        super(null, cause);
        this.delay = delay;
    }

    /**
     * Returns the time until the next try.
     *
     * @return the delay, limited to between a second and a year, or null if the call's backoff applies
     */
    public Duration delay() {
        if (delay == null) {
            return null;
        }
        if (delay.compareTo(SHORTEST_DELAY) < 0) {
            return SHORTEST_DELAY;
        }
        return delay.compareTo(LONGEST_DELAY) > 0 ? LONGEST_DELAY : delay;
    }
}
