package idem.store;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.UUID;

@Entity
@Table(name = "effect")
public class Purchase {
    @Id
    private UUID id = UUID.randomUUID();
    private String callback = "handler";
    private String ref;

    static Purchase of(String item) {
        var purchase = new Purchase();
        purchase.ref = item;
        return purchase;
    }

    UUID id() {
        return id;
    }
}
