package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** In place of your own accounts. */
@Entity
public class Customer {
    @Id
    private long customerId;
    private String token;

    long id() {
        return customerId;
    }
}
