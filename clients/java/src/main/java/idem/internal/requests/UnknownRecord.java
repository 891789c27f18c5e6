package idem.internal.requests;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;

/**
 * A record that the application may settle by asking the provider.
 *
 * @param age for how long it had been UNKNOWN when it was listed, by the database's clock
 */
public record UnknownRecord(Owner owner, Duration age) {
    private static final String LIST = "SELECT *, clock_timestamp() AS now FROM idem_list_unknown(?::text)";

    /** The oldest comes first. */
    static List<UnknownRecord> list(JdbcTemplate jdbc, String operation) {
        return jdbc.query(LIST, (row, _) -> of(row), operation);
    }

    private static UnknownRecord of(ResultSet row) throws SQLException {
        Instant since = row.getObject("since", OffsetDateTime.class).toInstant();
        Instant now = row.getObject("now", OffsetDateTime.class).toInstant();
        return new UnknownRecord(Owner.of(row).withUnknownSince(since), Duration.between(since, now));
    }
}
