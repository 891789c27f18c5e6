package idem.internal.common;

/**
 * Refuses what PostgreSQL can't store as text or jsonb. The server would quote the data in its error and its log, and
 * the driver would silently send a question mark for half of a surrogate pair.
 */
public final class Storable {
    private Storable() { }

    /** Whether it has neither a NUL nor half of a surrogate pair. Null has neither. */
    public static boolean isText(String text) {
        return text == null
            || text.codePoints().noneMatch(point -> point == 0 || Character.getType(point) == Character.SURROGATE);
    }
}
