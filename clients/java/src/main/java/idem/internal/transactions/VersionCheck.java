package idem.internal.transactions;

import idem.Misuse;

/**
 * Refuses a database whose SQL is too old. It is for a loop, which would meet some functions only in an outage, whereas
 * a request fails in its first statement.
 */
public final class VersionCheck {
    /** It is not the package's own version. Raise it when the package relies on something newer. */
    public static final String OLDEST_SQL = "0.17.0";

    /** It reads both forms, in every release, and needs none of idem's rights. It finds nothing if idem is absent. */
    private static final String INSTALLED = """
        SELECT version, string_to_array(version, '.')::integer[] < string_to_array(?::text, '.')::integer[] AS is_old
        FROM (
            SELECT extversion FROM pg_extension WHERE extname = 'idem'
            UNION ALL
            SELECT split_part(prosrc, chr(39), 2) FROM pg_proc
            WHERE pronamespace = to_regnamespace('idem') AND proname = 'plain_version'
        ) AS installed (version)""";

    private record Installed(String version, boolean isOld) { }

    private volatile boolean hasPassed;

    /**
     * Asks until it has found a version that will do. Without idem, the caller's next statement fails with advice, and
     * the loop waits for an install, which may be an old one.
     */
    public void require(Transaction transaction) {
        if (hasPassed) {
            return;
        }
        for (Installed installed : transaction.query(INSTALLED,
                (row, _) -> new Installed(row.getString("version"), row.getBoolean("is_old")), OLDEST_SQL)) {
            if (installed.isOld()) {
                throw new Misuse("this database has idem " + installed.version() + ", but the package needs "
                    + OLDEST_SQL + " or later: update idem's SQL first, as in docs/upgrading.md");
            }
            hasPassed = true;
        }
    }
}
