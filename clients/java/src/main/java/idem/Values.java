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
        if (isId(id)) {
            return id.toString();
        }
        throw new Misuse("an id is a String, a UUID or an integer, not a " + id.getClass().getName());
    }

    static boolean isId(Object value) {
        return value instanceof String || value instanceof UUID || value instanceof Long || value instanceof Integer
            || value instanceof BigInteger;
    }

    static String interval(Duration time) {
        return time == null ? null : time.toMillis() + " ms";
    }
}
