package idem;

import java.math.BigInteger;
import java.time.Duration;
import java.util.UUID;

/** Java's values as idem's functions read them. */
final class Values {
    private Values() { }

    /** The toString of any other object may differ between two requests. */
    static String id(Object id) {
        if (id == null) {
            return null;
        }
        if (id instanceof String || id instanceof UUID || id instanceof Long || id instanceof Integer
                || id instanceof BigInteger) {
            return id.toString();
        }
        throw new Misuse("an id is a String, a UUID or an integer, not a " + id.getClass().getName());
    }

    static String interval(Duration time) {
        return time == null ? null : time.toMillis() + " ms";
    }
}
