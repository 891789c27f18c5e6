package idem.internal.requests;

import idem.Request;
import java.time.Duration;

/** What a {@link Request} has been given. */
public record RequestValues(String principal, String key, byte[] body, Request.Mode mode, byte[] hash,
        byte[][] alsoAccept, Duration retention) {
}
