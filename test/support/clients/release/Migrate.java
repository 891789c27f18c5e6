import org.flywaydb.core.Flyway;

/** Runs the migrations on the class path, as Spring Boot does. Its arguments are the URL, the user and the password. */
final class Migrate {
    private Migrate() { }

    public static void main(String[] arguments) {
        Flyway.configure().dataSource(arguments[0], arguments[1], arguments[2]).load().migrate();
    }
}
