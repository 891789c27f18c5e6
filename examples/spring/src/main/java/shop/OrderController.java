package shop;

import java.io.IOException;
import java.io.InputStream;
import java.util.Map;
import org.springframework.context.annotation.Profile;
import org.springframework.http.MediaType;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;

@RestController
@Profile("!payments & !enrollment")
class OrderController {
    /** In place of your own sign-in. */
    private static final Map<String, Long> CUSTOMERS = Map.of("Bearer token-of-asha", 42L);
    private static final int MAX_BODY = 100 * 1024;

    private final Orders orders;

    OrderController(Orders orders) {
        this.orders = orders;
    }

    /** The body stays as it was received, for the hash. */
    @PostMapping(path = "/orders", consumes = MediaType.APPLICATION_JSON_VALUE)
    ResponseEntity<?> place(@RequestHeader(name = "Authorization", defaultValue = "") String credentials,
            @RequestHeader(name = "Idempotency-Key", required = false) String key, InputStream request) throws IOException {
        Long customer = CUSTOMERS.get(credentials);
        if (customer == null) {
            return ResponseEntity.status(401).header("WWW-Authenticate", "Bearer").build();
        }
        byte[] body = request.readNBytes(MAX_BODY + 1);
        if (body.length > MAX_BODY) {
            ProblemDetail problem = ProblemDetail.forStatus(413);
            problem.setProperty("code", "request_too_large");
            return ResponseEntity.status(413).body(problem);
        }
        return orders.place(customer, key, body).toEntity();
    }
}
