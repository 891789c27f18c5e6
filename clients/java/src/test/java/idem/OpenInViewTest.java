package idem;

import idem.store.Checkout;
import idem.store.Purchase;
import jakarta.persistence.EntityManager;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.support.TransactionTemplate;

class OpenInViewTest extends StoreCase {
    @Test
    void servicesShareTheRequestsEntitiesWithAndWithoutAKey() {
        Checkout checkout = store.getBean(Checkout.class);
        orders.follow(response -> {
            Purchase tea = checkout.buy("tea");
            checkout.buy("cake");
            return store.getBean(EntityManager.class).contains(tea) ? "managed" : "detached";
        });
        assertAnswer(200, "managed", send(bare("/optional")));
        assertAnswer(200, "managed", send(post("/optional")));
        assertStored(6, 1);
    }

    @Test
    void emitFlushesTheRequestsEntities() {
        orders.follow(response -> store.getBean(TransactionTemplate.class).execute(status -> {
            store.getBean(Checkout.class).buy("tea");
            store.getBean(Idem.class).emit("orders", 1, "placed", "{}");
            return jdbc.queryForObject("SELECT count(*) || ' found' FROM effect WHERE ref = 'tea'", String.class);
        }));
        assertAnswer(200, "1 found", send(bare("/optional")));
    }
}
