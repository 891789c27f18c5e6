package shop;

import java.util.Map;
import java.util.UUID;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
class Orders {
    private static final String CLAIM = "SELECT * FROM idem_try_insert(?, ?, idem_hash(?), 'order')";
    private static final String ORDER =
        "INSERT INTO orders (order_id, customer_id, details) VALUES (?, ?, convert_from(?, 'UTF8')::jsonb)";
    private static final String EVENT = "SELECT outbox_emit('shop.orders', ?, 'order-placed', ?::jsonb)";
    private static final String ANSWER = "SELECT * FROM idem_complete(?, ?, ?, 201, ?::jsonb)";

    private final JdbcTemplate db;

    Orders(JdbcTemplate db) {
        this.db = db;
    }

    /**
     * Places one order for a key, however often it is called, and gives the answer to send: status,
     * headers and body.  All of it is one transaction, so call no bank, SMS or mail here.
     */
    @Transactional(rollbackFor = Exception.class)       // by default, a checked exception commits
    public Map<String, Object> place(long customer, String key, byte[] body) {
        Map<String, Object> claim;
        try {
            claim = db.queryForMap(CLAIM, customer, key, body);
        } catch (DataAccessException error) {
            throw Problems.blame(error);
        }
        if (!(boolean) claim.get("run")) {
            return claim;
        }
        // Check the order here: an exception undoes the claim.
        UUID order = (UUID) claim.get("resource_id");
        String placed = "{\"order\": \"" + order + "\"}";
        db.update(ORDER, order, customer, body);
        db.queryForMap(EVENT, order.toString(), placed);
        // Keep this last: it fails if a database error was caught above, where COMMIT would roll back silently.
        return db.queryForMap(ANSWER, customer, key, claim.get("attempt"), placed);
    }
}
