package idem.store;

import jakarta.persistence.EntityManager;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
public class Checkout {
    private final EntityManager entities;

    Checkout(EntityManager entities) {
        this.entities = entities;
    }

    @Transactional
    public Purchase buy(String item) {
        Purchase purchase = Purchase.of(item);
        entities.persist(purchase);
        return purchase;
    }

    /** As a query with clearAutomatically does. */
    @Transactional
    public void emptyCart() {
        entities.clear();
    }
}
