package shop;

import java.io.IOException;
import java.io.InputStream;
import java.util.Map;
import org.springframework.http.MediaType;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import tools.jackson.databind.json.JsonMapper;

@RestController
class OrderController {
    /** In place of your own sign-in. */
    private static final Map<String, Long> CUSTOMERS = Map.of("Bearer token-of-asha", 42L);
    private static final int MAX_BODY = 100 * 1024;

    private final Orders orders;
    private final JsonMapper json;

    OrderController(Orders orders, JsonMapper json) {
        this.orders = orders;
        this.json = json;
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
            return Problems.problem(413, "request_too_large");
        }
        Map<String, Object> answer = orders.place(customer, key, body);
        var response = ResponseEntity.status((int) answer.get("status"));
        for (String[] header : json.readValue(answer.get("headers").toString(), String[][].class)) {
            response.header(header[0], header[1]);
        }
        return response.body(answer.get("body"));
    }
}
