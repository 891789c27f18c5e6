package idem.bank;

import idem.Idempotent;
import java.util.UUID;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** The handler of the guide and the README. */
@RestController
record Orders(JdbcTemplate db) {
    record Order(UUID id) { }

    @Idempotent("order")
    @PostMapping("/orders")
    ResponseEntity<Order> place(@RequestBody Order order) {
        db.update("INSERT INTO orders (order_id) VALUES (?)", order.id());
        return ResponseEntity.status(201).body(order);
    }
}
