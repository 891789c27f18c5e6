package idem.internal.common;

import idem.Misuse;
import java.math.BigInteger;
import java.security.Principal;
import java.time.Duration;
import java.util.HexFormat;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Java's values as idem's functions read them. */
public final class Values {
    private Values() { }

    /** The toString of any other object may differ between two requests. */
    public static String id(String argument, Object id) {
        if (id == null) {
            return null;
        }
        if (isId(id)) {
            return id.toString();
        }
        throw new Misuse(argument + " must be a String, a UUID or an integer, not a " + id.getClass().getName()
            + (id instanceof Principal ? "; pass its getName()" : "; pass an id of it that never changes"));
    }

    static boolean isId(Object value) {
        return value instanceof String || value instanceof UUID || value instanceof Long || value instanceof Integer
            || value instanceof BigInteger;
    }

    public static String interval(Duration time) {
        return time == null ? null : time.toMillis() + " ms";
    }

    /** The literal of an array of bytes, texts or numbers. The server reads it faster than it converts an array. */
    public static String array(Stream<?> elements) {
        return elements.map(Values::element).collect(Collectors.joining(",", "{", "}"));
    }

    private static String element(Object value) {
        if (value == null) {
            return "NULL";
        }
        String text = value instanceof byte[] bytes ? "\\x" + HexFormat.of().formatHex(bytes) : value.toString();
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }
}
