package shop.payments;

import idem.BadRequest;
import java.io.IOException;
import java.io.InputStream;
import java.util.Map;
import org.springframework.context.annotation.Profile;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

@RestController
@Profile("payments")
class PaymentController {
    /** In place of your own sign-in. */
    private static final Map<String, String> LEARNERS =
        Map.of("Bearer token-of-asha", "asha", "Bearer token-of-bela", "bela");
    private static final int MAX_BODY = 100 * 1024;

    private final Payments payments;
    private final JsonMapper json;

    PaymentController(Payments payments, JsonMapper json) {
        this.payments = payments;
        this.json = json;
    }

    @PostMapping("/payments")
    ResponseEntity<byte[]> pay(@RequestHeader(name = "Authorization", defaultValue = "") String credentials,
            @RequestHeader(name = "Idempotency-Key", required = false) String key, InputStream request)
            throws IOException {
        String learner = LEARNERS.get(credentials);
        if (learner == null) {
            return ResponseEntity.status(401).header("WWW-Authenticate", "Bearer").build();
        }
        Purchase purchase = parse(request.readNBytes(MAX_BODY));
        return payments.pay(learner, key, json.writeValueAsBytes(purchase), purchase).toEntity();
    }

    private Purchase parse(byte[] body) {
        Purchase purchase;
        try {
            purchase = json.readValue(body, Purchase.class);
        } catch (JacksonException malformed) {
            throw new BadRequest("request_malformed");
        }
        if (purchase == null || !purchase.valid()) {
            throw new BadRequest("request_malformed");
        }
        return purchase;
    }
}
