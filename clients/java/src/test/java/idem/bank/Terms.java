package idem.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Version;

@Entity
public class Terms {
    @Id
    long id;
    @Version
    int version;
    int fee;
}
