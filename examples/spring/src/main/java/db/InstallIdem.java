package db;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.Map;
import org.flywaydb.core.api.migration.BaseJavaMigration;
import org.flywaydb.core.api.migration.Context;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** A migration that installs idem in plain SQL, from its package, and then grants rights. */
public abstract class InstallIdem extends BaseJavaMigration {
    private final Map<String, String> rightsByRole;

    protected InstallIdem(Map<String, String> rightsByRole) {
        this.rightsByRole = rightsByRole;
    }

    @Override
    public void migrate(Context context) throws IOException {
        var db = new JdbcTemplate(new SingleConnectionDataSource(context.getConnection(), true));
        if (!db.queryForList("SELECT 1 FROM pg_extension WHERE extname = 'idem'").isEmpty()) {
            return;     // a superuser has installed it, and granted the rights
        }
        db.execute(new ClassPathResource("idem/idem-plain.sql").getContentAsString(UTF_8));
        // A database that began with the extension has no role for the relay.
        rightsByRole.forEach((role, rights) ->
            db.queryForList("SELECT idem.grant_rights(?, rolname) FROM pg_roles WHERE rolname = ?", rights, role));
    }
}
