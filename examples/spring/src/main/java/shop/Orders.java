package shop;

import idem.BadRequest;
import idem.Idem;
import idem.Response;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;

@Service
class Orders {
    private static final String ORDER =
        "INSERT INTO orders (order_id, customer_id, details) VALUES (?, ?, convert_from(?, 'UTF8')::jsonb)";

    private final Idem idem;
    private final JdbcTemplate db;

    Orders(Idem idem, JdbcTemplate db) {
        this.idem = idem;
        this.db = db;
    }

    /** Places one order for a key, however often it is called.  It is one transaction, so call no bank, SMS or mail here. */
    Response place(long customer, String key, byte[] body) {
        return idem.once("order", customer, key, body, order -> {
            // Check the order here: an exception undoes the claim.
            if (body.length == 0) {
                throw new BadRequest("request_malformed");
            }
            String placed = "{\"order\": \"" + order + "\"}";
            db.update(ORDER, order, customer, body);
            idem.emit("shop.orders", order, "order-placed", placed);
            return Response.json(201, placed);
        });
    }
}
