package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.store.Checkout;
import java.util.List;
import org.junit.jupiter.api.Test;

class OpenInViewWarningTest extends StoreCase {
    /** A service shares the request's entities without the wrapper too. No other test gives this handler services. */
    @Test
    void managedEntitiesAreNoReasonToWarn() {
        Checkout checkout = store.getBean(Checkout.class);
        orders.follow(response -> {
            checkout.buy("tea");
            checkout.buy("cake");
            return "done";
        });
        assertEquals(List.of(), BankCase.logOf(() -> assertAnswer(200, "done", send(post("/optional")))));
        assertStored(3, 1);
    }
}
