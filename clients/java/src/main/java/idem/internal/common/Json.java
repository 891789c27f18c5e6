package idem.internal.common;

import static idem.internal.common.Redaction.safeToLog;

import idem.Misuse;
import java.lang.reflect.Type;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;

/** Writes and reads JSON with the {@link Mappers}. */
public final class Json {
    /** For events and responses. It is one for the process, since Response.json belongs to no application. */
    private static volatile ObjectMapper published = Mappers.WRITER;

    private Json() { }

    public static void publishAs(JsonFormat format) {
        published = format == JsonFormat.JACKSON2 ? Mappers.writerLikeJackson2() : Mappers.WRITER;
    }

    /** For the package's own values. */
    public static String text(Object value) {
        return Mappers.WRITER.writeValueAsString(value);
    }

    /** For a response's body, which is stored as bytes, and so may have any character. */
    public static String document(Object value) {
        return value instanceof String text ? text : writeArgument("the response's document", value, published);
    }

    /** For an event's payload. */
    public static String payload(Object value) {
        return forJsonb("the event's payload", value, published);
    }

    /** For a call's context, which only the package reads. */
    public static String context(Object value) {
        return forJsonb("the call's context", value, Mappers.WRITER);
    }

    public static <T> T read(String text, Class<T> type) {
        return Mappers.READER.readValue(text, type);
    }

    /** An event that lacks a primitive, such as its amount, must not pass for one with a zero. */
    public static Object readPayload(byte[] json, Type type) {
        return Mappers.READER.readerFor(Mappers.READER.constructType(type))
            .with(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES).readValue(json);
    }

    /** A String is JSON text already. */
    private static String forJsonb(String name, Object value, ObjectMapper mapper) {
        String json = value instanceof String text ? finite(name, text) : writeArgument(name, value, mapper);
        return Storable.json(name, json);
    }

    private static String writeArgument(String name, Object value, ObjectMapper mapper) {
        try {
            return finite(name, mapper.writeValueAsString(value));
        } catch (JacksonException | Misuse error) {
            if (Fault.causes(error).getLast() instanceof Misuse refusal) {      // Jackson wraps that of a member
                throw new Misuse("in " + name + ", " + refusal.getMessage(), error);
            }
            error.addSuppressed(new Misuse(advice(name, value)));       // the application may count on its class
            throw error;
        }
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
}
