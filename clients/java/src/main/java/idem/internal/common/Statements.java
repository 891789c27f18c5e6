package idem.internal.common;

import idem.Misuse;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.postgresql.util.PSQLException;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcUtils;
import org.springframework.jdbc.support.MetaDataAccessException;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Runs the package's own statements, and explains their failure in a database without idem, or without its rights. */
public final class Statements extends JdbcTemplate {
    private static final String NOT_INSTALLED =
        "This database lacks idem, or its functions are not in the search_path, or it needs an update. "
        + "To install idem, run the resource idem/idem-plain.sql of pg-idem's jar as the owner, with Flyway, "
        + "Liquibase or: unzip -p pg-idem-VERSION.jar idem/idem-plain.sql | psql -v ON_ERROR_STOP=1 -d DATABASE";
    private static final String NOT_GRANTED =
        "This role lacks rights of idem. For requests, calls and events, also in a consumer's effect, run as idem's "
        + "owner: SELECT idem.grant_rights('application', 'ROLE'); for an inbox: "
        + "SELECT idem.grant_rights('consumer', 'ROLE');";

    /** In a message's first line. */
    private static final Pattern OWN_FUNCTION = Pattern.compile(".*\\b(idem|inbox|outbox)_\\w+\\(");
    private static final Pattern OWN_PRIVILEGE =
        Pattern.compile(".*permission denied for (function (idem|inbox|outbox)_|schema idem\\b)");

    public Statements(DataSource dataSource) {
        super(dataSource);
    }

    /** The explanation that this class has given an exception. It quotes no data. */
    static Optional<String> adviceIn(Throwable error) {
        String message = error instanceof DataAccessException ? String.valueOf(error.getMessage()) : "";
        return Stream.of(NOT_INSTALLED, NOT_GRANTED).filter(message::startsWith).findAny();
    }

    /**
     * Explains a failure if the database is of another kind. It asks only a connection that this thread already has,
     * since the pool may make it wait.
     */
    public void requirePostgres(SQLException failure) {
        if (failure instanceof PSQLException || !TransactionSynchronizationManager.hasResource(obtainDataSource())) {
            return;
        }
        try {
            String product =
                JdbcUtils.extractDatabaseMetaData(obtainDataSource(), DatabaseMetaData::getDatabaseProductName);
            if (!"PostgreSQL".equals(product)) {
                throw new Misuse("idem needs PostgreSQL, but the data source is " + product
                    + "; use PostgreSQL in tests too", failure);
            }
        } catch (MetaDataAccessException another) {
            failure.addSuppressed(another);
        }
    }

    /** The exception's message begins with the task. */
    @Override
    protected DataAccessException translateException(String task, String sql, SQLException error) {
        requirePostgres(error);
        if ("42883".equals(error.getSQLState()) && OWN_FUNCTION.matcher(error.getMessage()).lookingAt()) {
            return super.translateException(NOT_INSTALLED, sql, error);
        }
        if ("42501".equals(error.getSQLState()) && OWN_PRIVILEGE.matcher(error.getMessage()).lookingAt()) {
            return super.translateException(NOT_GRANTED, sql, error);
        }
        return super.translateException(task, sql, error);
    }
}
