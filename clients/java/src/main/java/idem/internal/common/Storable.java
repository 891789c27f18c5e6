package idem.internal.common;

import static idem.internal.common.Redaction.safeToLog;

import java.util.regex.Pattern;

/**
 * Refuses what PostgreSQL can't store as text or jsonb. The server would quote the data in its error and its log, and
 * the driver would silently send a question mark for half of a surrogate pair.
 */
public final class Storable {
    /** Any escape in JSON, where a surrogate pair counts as one. The group is that of a NUL or a lone surrogate. */
    private static final Pattern ESCAPE =
        Pattern.compile("\\\\(?:u[dD][89abAB]..\\\\u[dD][c-fC-F]|(u0000|u[dD][89a-fA-F])|.)");

    private Storable() { }

    /** Whether it has neither a NUL nor half of a surrogate pair. Null has neither. */
    public static boolean isText(String text) {
        int index = 0;
        while (text != null && index < text.length()) {
            int point = text.codePointAt(index);
            if (point == 0 || point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                return false;
            }
            index += Character.charCount(point);
        }
        return true;
    }

    /** Returns the text, which may be null. The name is for the message. */
    public static String text(String name, String text) {
        if (!isText(text)) {
            throw badCharacterIn(name);
        }
        return text;
    }

    /** The same for JSON text, in which those characters may be escaped. */
    public static String json(String name, String json) {
        if (json.contains("\\u") && ESCAPE.matcher(json).results().anyMatch(escape -> escape.group(1) != null)) {
            throw badCharacterIn(name);
        }
        return text(name, json);
    }

    private static IllegalArgumentException badCharacterIn(String name) {
        return safeToLog(new IllegalArgumentException(
            "PostgreSQL can't store a NUL or half of a surrogate pair; remove it from " + name));
    }
}
