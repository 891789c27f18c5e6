package idem;

import idem.internal.common.Values;
import idem.internal.requests.RequestValues;
import java.time.Duration;

/** A request, as far as it matters for its record. Its methods set an option, and return it. */
public final class Request {
    /** How a body is hashed. */
    public enum Mode {
        /** As JSON, with exact numbers. */
        EXACT,
        /** As JSON, by RFC 8785. */
        JCS,
        /** As bytes. */
        RAW
    }

    private final String principal;
    private final String key;
    private final byte[] body;
    private Mode mode = Mode.EXACT;
    private byte[] hash;
    private byte[][] alsoAccept = {};
    private Duration retention;

    private Request(String principal, String key, byte[] body) {
        this.principal = principal;
        this.key = key;
        this.body = body;
    }

    /**
     * Makes a request whose body is hashed in mode EXACT.
     *
     * @param principal whose key it is: a String, a UUID or an integer, such as the getName() of a Principal
     * @param key the header Idempotency-Key, or null if it is missing
     * @param body as it was received, or null
     */
    public static Request of(Object principal, Object key, byte[] body) {
        return new Request(Values.id("the principal", principal), Values.id("the idempotency key", key), body);
    }

    public Request mode(Mode value) {
        mode = value;
        return this;
    }

    /** A hash of your own, of 16 to 64 bytes, for a request whose body is null. */
    public Request requestHash(byte[] value) {
        if (body != null) {
            throw new IllegalArgumentException("give either a body or a requestHash");
        }
        hash = value;
        return this;
    }

    /** Further hashes, of 16 to 64 bytes each, that count as the same request. */
    public Request alsoAccept(byte[]... hashes) {
        alsoAccept = hashes;
        return this;
    }

    /** How long the key is remembered. */
    public Request retention(Duration value) {
        retention = value;
        return this;
    }

    RequestValues values() {
        return new RequestValues(principal, key, body, mode, hash, alsoAccept, retention);
    }
}
