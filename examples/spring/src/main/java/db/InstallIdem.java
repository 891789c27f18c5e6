package db;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.sql.SQLException;
import org.flywaydb.core.api.migration.BaseJavaMigration;
import org.flywaydb.core.api.migration.Context;
import org.springframework.core.io.ClassPathResource;

/** A migration that installs idem in plain SQL, from its package, and then grants rights. */
public abstract class InstallIdem extends BaseJavaMigration {
    private final String grants;

    protected InstallIdem(String grants) {
        this.grants = grants;
    }

    @Override
    public void migrate(Context context) throws IOException, SQLException {
        try (var statement = context.getConnection().createStatement()) {
            try (var installed = statement.executeQuery("SELECT 1 FROM pg_proc WHERE proname = 'idem_try_insert'")) {
                if (installed.next()) {
                    return;     // the database has the extension, or an install that was made by hand
                }
            }
            statement.execute(new ClassPathResource("idem/idem-plain.sql").getContentAsString(UTF_8));
            statement.execute(grants);
        }
    }
}
