package idem.internal.common;

import static idem.internal.common.Redaction.safeToLog;

import idem.Misuse;
import java.io.IOException;
import java.io.UncheckedIOException;
import org.springframework.core.SpringVersion;
import org.springframework.util.ClassUtils;

/**
 * Jackson 2 or 3, whichever the application's Spring uses. The mapper is the package's own, so that a change of the
 * application's settings can't make the context of an open record unreadable.
 */
public final class Json {
    /** It writes NaN and the infinities without quotes, so that they can be told from strings. */
    interface Mapper {
        String write(Object value) throws IOException;

        /** Fails for an object of which nothing would be written. */
        String writeStrictly(Object value) throws IOException;

        <T> T read(String text, Class<T> type) throws IOException;
    }

    private static final Mapper MAPPER = find();

    private Json() { }

    /** For the package's own values. */
    public static String text(Object value) {
        try {
            return mapper().write(value);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** For a response's body, which is stored as bytes, and so may have any character. */
    public static String document(Object value) {
        return value instanceof String text ? text : writeArgument("the response's document", value, false);
    }

    /** For an event's payload. */
    public static String payload(Object value) {
        return forJsonb("the event's payload", value, false);
    }

    /** For a call's context, which the provider must not get with defaults in place of its values. */
    public static String context(Object value) {
        return forJsonb("the call's context", value, true);
    }

    public static <T> T read(String text, Class<T> type) {
        try {
            return mapper().read(text, type);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** A String is JSON text already. */
    private static String forJsonb(String name, Object value, boolean strictly) {
        String json = value instanceof String text ? finite(name, text) : writeArgument(name, value, strictly);
        return Storable.json(name, json);
    }

    private static String writeArgument(String name, Object value, boolean strictly) {
        Mapper mapper = mapper();
        String json;
        try {
            json = strictly ? mapper.writeStrictly(value) : mapper.write(value);
        } catch (IOException error) {
            throw new UncheckedIOException(advice(name, value) + ": " + error, error);
        } catch (RuntimeException error) {      // Jackson 3's, whose class the application may count on
            error.addSuppressed(new Misuse(advice(name, value)));
            throw error;
        }
        return finite(name, json);
    }

    private static String finite(String name, String json) {
        if ((json.contains("NaN") || json.contains("Infinity")) && hasNonFiniteNumber(json)) {
            throw safeToLog(new IllegalArgumentException(
                "JSON has neither NaN nor infinity; in " + name + ", put null or a string in its place"));
        }
        return json;
    }

    private static boolean hasNonFiniteNumber(String json) {
        boolean isInString = false;
        int index = 0;
        while (index < json.length()) {
            char character = json.charAt(index);
            if (character == '"') {
                isInString = !isInString;
            } else if (!isInString && (json.startsWith("NaN", index) || json.startsWith("Infinity", index))) {
                return true;
            }
            index += character == '\\' ? 2 : 1;
        }
        return false;
    }

    private static String advice(String name, Object value) {
        return "Jackson could not write " + name + ", a " + value.getClass().getName()
            + "; in place of an entity, pass a record or a Map of its values, or JSON text";
    }

    private static Mapper mapper() {
        if (MAPPER == null) {
            throw new Misuse("idem needs Jackson; add the dependency spring-boot-starter-json");
        }
        return MAPPER;
    }

    private static Mapper find() {
        boolean has2 = ClassUtils.isPresent("com.fasterxml.jackson.databind.ObjectMapper", Json.class.getClassLoader());
        boolean has3 = ClassUtils.isPresent("tools.jackson.databind.ObjectMapper", Json.class.getClassLoader());
        if (has2 && (!has3 || String.valueOf(SpringVersion.getVersion()).startsWith("6."))) {
            return new Jackson2();
        }
        return has3 ? new Jackson3() : null;
    }
}
