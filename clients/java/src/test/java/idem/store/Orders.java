package idem.store;

import idem.Idempotent;
import jakarta.persistence.EntityManager;
import jakarta.servlet.http.HttpServletResponse;
import java.net.URI;
import java.util.UUID;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.multipart.MultipartFile;

/** Each handler writes one row of the table effect. */
@RestController
public class Orders {
    public interface Script {
        Object run(HttpServletResponse response) throws Exception;
    }

    public record Order(UUID id, String item) { }

    private final EntityManager entities;
    private final JdbcTemplate db;
    private volatile Script script;

    Orders(EntityManager entities, JdbcTemplate db) {
        this.entities = entities;
        this.db = db;
    }

    /** Sets what the scripted handlers do after they have written their row. */
    public void follow(Script value) {
        script = value;
    }

    @Idempotent("order")
    @PostMapping({"/orders", "/gifts"})
    @Transactional
    public ResponseEntity<Order> place(@RequestBody Order order) {
        Purchase purchase = Purchase.of(order.item());
        entities.persist(purchase);
        return ResponseEntity.created(URI.create("/orders/" + purchase.id()))
            .body(new Order(purchase.id(), order.item()));
    }

    @Idempotent("upload")
    @PostMapping("/uploads")
    public String upload(@RequestParam String title, @RequestParam MultipartFile file) {
        write();
        return title + ": " + file.getSize();
    }

    @Idempotent("echo")
    @RequestMapping("/echo")
    public String echo(@RequestBody(required = false) String body) {
        write();
        return body;
    }

    @Idempotent("scripted")
    @RequestMapping("/scripted")
    public Object scripted(HttpServletResponse response) throws Exception {
        write();
        return script.run(response);
    }

    @Idempotent(value = "optional", required = false)
    @PostMapping("/optional")
    public Object optional(HttpServletResponse response) throws Exception {
        return scripted(response);
    }

    private void write() {
        db.update("INSERT INTO effect VALUES (gen_random_uuid(), 'handler', 'row')");
    }
}
