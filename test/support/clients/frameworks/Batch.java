/* Runs a statement with JDBC's executeBatch.  Usage: Batch.java URL SQL */

import java.sql.DriverManager;
import java.sql.SQLException;

class Batch {
    public static void main(String[] arguments) throws SQLException {
        try (var db = DriverManager.getConnection(arguments[0]); var statement = db.prepareStatement(arguments[1])) {
            statement.addBatch();
            statement.executeBatch();
        }
    }
}
