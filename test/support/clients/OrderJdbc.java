/* The README's order in one transaction, with JDBC.  Usage: java -cp postgresql.jar OrderJdbc.java URL KEY */

import java.sql.*;
import java.util.UUID;

class OrderJdbc {
    static ResultSet row(Connection db, String sql, Object... values) throws SQLException {
        PreparedStatement statement = db.prepareStatement(sql);
        for (int i = 0; i < values.length; i++) {
            statement.setObject(i + 1, values[i]);
        }
        ResultSet row = statement.executeQuery();
        row.next();
        return row;
    }

    static ResultSet placeOrder(Connection db, int customer, UUID key, byte[] body) throws SQLException {
        ResultSet answer = row(db, "SELECT * FROM idem_try_insert(?, ?, idem_hash(?), 'order')", customer, key, body);
        if (answer.getBoolean("run")) {
            UUID order = answer.getObject("resource_id", UUID.class);
            String text = "{\"order\": \"" + order + "\"}";
            row(db, "INSERT INTO orders VALUES (?, ?, convert_from(?, 'UTF8')::jsonb) RETURNING *", order, customer, body);
            row(db, "SELECT outbox_emit('shop.orders', ?, 'order-placed', ?::jsonb)", order.toString(), text);
            answer = row(db, "SELECT * FROM idem_complete(?, ?, ?, 201, ?::jsonb)", customer, key, answer.getLong("attempt"), text);
        }
        db.commit();
        return answer;
    }

    public static void main(String[] arguments) throws SQLException {
        try (Connection db = DriverManager.getConnection(arguments[0])) {
            db.setAutoCommit(false);
            ResultSet sent = placeOrder(db, 42, UUID.fromString(arguments[1]), "{\"item\": \"tea\"}".getBytes());
            System.out.println(sent.getInt("status") + " " + new String(sent.getBytes("body")));
        }
    }
}
