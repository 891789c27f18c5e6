package idem.internal.common;

import idem.Misuse;
import java.math.BigInteger;
import java.security.Principal;
import java.sql.Types;
import java.time.Duration;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.jdbc.core.SqlParameterValue;

/** Java's values as idem's functions read them. */
public final class Values {
    private static final SqlParameterValue NO_TEXT = new SqlParameterValue(Types.VARCHAR, null);
    private static final SqlParameterValue NO_BYTES = new SqlParameterValue(Types.BINARY, null);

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

    /**
     * Parameters in which each null is a text. If one has no type, and the result has no fixed size, pgjdbc takes a
     * further round trip once it has prepared the statement.
     */
    public static Object[] typed(Object... values) {
        return Arrays.stream(values).map(value -> value == null ? NO_TEXT : value).toArray();
    }

    /** For {@link #typed}, if they may be null. A parameter that changes its type has the statement prepared anew. */
    public static Object bytes(byte[] bytes) {
        return bytes == null ? NO_BYTES : bytes;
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
