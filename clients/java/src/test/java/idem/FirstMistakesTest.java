package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.security.Principal;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.transaction.TransactionDefinition;

/** A newcomer's mistakes get an error that names the argument, and says what to pass. */
class FirstMistakesTest extends DatabaseCase {
    /** Like an entity whose children refer to it. */
    public static class Order {
        public Map<String, Order> getLine() {
            return Map.of("order", this);
        }
    }

    @Test
    void aPrincipalIsToldToGiveItsName() {
        Principal user = () -> "asha";      // Spring Security's Authentication is one
        assertRefused("the principal must be", () -> idem.once("order", user, "k", BODY, id -> CREATED));
        assertRefused("pass its getName()", () -> payment().build().run(user, "k", BODY, null));
    }

    @Test
    void anyOtherIdIsNamed() {
        assertRefused("the idempotency key must be", () -> Request.of(1, List.of("k"), BODY));
        assertRefused("the event's key must be", () -> Event.of("t", new Order(), "e", "{}"));
        assertRefused("aggregateId must be", () -> Event.of("t", 1, "e", "{}").aggregateId(new Order()));
    }

    @Test
    void aCallbackWithoutAResponseIsNamed() {
        var error = assertThrows(NullPointerException.class, () -> idem.once("order", 1, "k", BODY, id -> null));
        assertTrue(error.getMessage().startsWith("work must return a Response"), error.getMessage());
        assertEquals(0, count("idem.idempotency"));

        Call<Object, String> call = payment().respond((attempt, result) -> null).build();
        String log = logOf(() -> assertThrows(IllegalStateException.class, () -> call.run(1, "k", BODY, null)));
        assertTrue(log.contains("respond must return a Response"), log);
    }

    @Test
    void anEntityThatJacksonCannotWriteGetsAdvice() {
        assertAdvised("the response's document", () -> Response.json(201, new Order()));
        assertAdvised("the call's context", () -> payment().build().run(1, "k", BODY, new Order()));
        assertAdvised("the event's payload", () -> transactions(TransactionDefinition.PROPAGATION_REQUIRED)
            .execute(status -> idem.emit("t", 1, "e", new Order())));
    }

    private static void assertAdvised(String argument, Executable action) {
        var trace = new StringWriter();
        assertThrows(RuntimeException.class, action).printStackTrace(new PrintWriter(trace));
        assertTrue(trace.toString().contains("could not write " + argument), argument);
        assertTrue(trace.toString().contains("a record or a Map"), argument);
    }

    private static Call.Builder<Object, String> payment() {
        return idem.call("payment", Object.class).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> { })
            .send((attempt, left) -> "approved")
            .respond((attempt, result) -> CREATED)
            .settle((attempt, result) -> { })
            .unknown(id -> { });
    }
}
