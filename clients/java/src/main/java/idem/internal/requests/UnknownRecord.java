package idem.internal.requests;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.List;
import java.util.Objects;
import org.springframework.jdbc.core.JdbcTemplate;

/**
 * A record that the application may settle by asking the provider.
 *
 * @param age for how long it had been UNKNOWN when it was listed, by the database's clock
 */
public record UnknownRecord(Owner owner, Duration age) {
    /** The records of one namespace, the oldest first, and whether others were left out. */
    record Listing(List<UnknownRecord> own, boolean hasOtherNamespace) { }

    private static final String LIST = "SELECT *, clock_timestamp() AS now FROM idem_list_unknown(?::text, ?::text)";

    static Listing list(JdbcTemplate jdbc, String operation, String namespace) {
        List<UnknownRecord> own =
            jdbc.query(LIST, (row, _) -> row.getBoolean("is_own") ? of(row) : null, operation, namespace);
        boolean hasOtherNamespace = own.removeIf(Objects::isNull);
        return new Listing(own, hasOtherNamespace);
    }

    private static UnknownRecord of(ResultSet row) throws SQLException {
        Instant since = row.getObject("since", OffsetDateTime.class).toInstant();
        Instant now = row.getObject("now", OffsetDateTime.class).toInstant();
        return new UnknownRecord(Owner.of(row).withUnknownSince(since), Duration.between(since, now));
    }
}
