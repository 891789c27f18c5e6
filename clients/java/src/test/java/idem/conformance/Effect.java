package idem.conformance;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.util.UUID;

/** The row that a callback writes. */
@Entity
public class Effect {
    @Id
    private UUID id = UUID.randomUUID();
    private String callback;
    private String ref;

    protected Effect() { }

    public Effect(String callback, String ref) {
        this.callback = callback;
        this.ref = ref;
    }

    public void append(String more) {
        ref += more;
    }
}
