package shop;

import java.io.IOException;
import java.io.InputStream;
import java.sql.SQLException;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.annotation.Profile;
import org.springframework.dao.DataAccessException;
import org.springframework.http.MediaType;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.TransactionException;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;

@RestController
@Profile("!payments & !enrollment")
class OrderController {
    private static final String BEARER = "Bearer ";
    private static final int MAX_BODY = 100 * 1024;

    private final Customers customers;
    private final Orders orders;

    OrderController(Customers customers, Orders orders) {
        this.customers = customers;
        this.orders = orders;
    }

    /** The body stays as it was received, for the hash. */
    @PostMapping(path = "/orders", consumes = MediaType.APPLICATION_JSON_VALUE)
    ResponseEntity<?> place(@RequestHeader(name = "Authorization", defaultValue = "") String credentials,
            @RequestHeader(name = "Idempotency-Key", required = false) String key, InputStream request) throws IOException {
        Customer customer;
        try {
            customer = credentials.startsWith(BEARER) ? customers.findByToken(credentials.substring(BEARER.length())).orElse(null) : null;
        } catch (DataAccessException | TransactionException error) {
            String state = error.getMostSpecificCause() instanceof SQLException cause ? cause.getSQLState() : null;
            if (state != null && state.startsWith("42")) {
                throw error;    // a missing table or privilege, which no retry brings
            }
            LogFactory.getLog(OrderController.class).warn("the sign-in failed: " + error.getClass().getSimpleName());
            return ResponseEntity.status(503).header("Retry-After", "1").body(problem(503, "try_again"));
        }
        if (customer == null) {
            return ResponseEntity.status(401).header("WWW-Authenticate", "Bearer").build();
        }
        byte[] body = request.readNBytes(MAX_BODY + 1);
        if (body.length > MAX_BODY) {
            return ResponseEntity.status(413).body(problem(413, "request_too_large"));
        }
        return orders.place(customer.id(), key, body).toEntity();
    }

    private static ProblemDetail problem(int status, String code) {
        ProblemDetail problem = ProblemDetail.forStatus(status);
        problem.setProperty("code", code);
        return problem;
    }
}
