package idem.internal.requests;

import idem.Request;
import java.time.Duration;

/** What a {@link Request} has been given. Without a target, only its body is hashed. */
public record RequestValues(String principal, String key, byte[] body, Request.Mode mode, byte[] hash,
        byte[][] alsoAccept, Duration retention, Target target) {
    /** The path includes the query. */
    public record Target(String method, String path) { }
}
