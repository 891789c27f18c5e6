package idem;

import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;

/** Runs the package's own statements, in which a missing function is one of idem's. */
final class Statements extends JdbcTemplate {
    static final String NOT_INSTALLED =
        "This database lacks idem, or has an older version, or its functions are not in the search_path. "
        + "To install it, run the resource idem/idem-plain.sql of pg-idem's jar as the owner of the database, "
        + "with Flyway, Liquibase or: unzip -p pg-idem-*.jar idem/idem-plain.sql | psql -v ON_ERROR_STOP=1";

    Statements(DataSource dataSource) {
        super(dataSource);
    }

    static boolean isNotInstalled(Throwable error) {
        return error instanceof DataAccessException && String.valueOf(error.getMessage()).startsWith(NOT_INSTALLED);
    }

    /** The exception's message begins with the task. */
    @Override
    protected DataAccessException translateException(String task, String sql, SQLException error) {
        return super.translateException("42883".equals(error.getSQLState()) ? NOT_INSTALLED : task, sql, error);
    }
}
