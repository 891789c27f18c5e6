package idem.conformance;

import jakarta.persistence.CascadeType;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.OneToMany;
import java.util.List;

/** For the package's own tests: an entity whose change also inserts a row. */
@Entity
public class Account {
    @Id
    private long id;
    private long balance;
    @OneToMany(mappedBy = "account", cascade = CascadeType.ALL)
    private List<Entry> entries;

    public void debit(long amount) {
        balance -= amount;
        var entry = new Entry();
        entry.account = this;
        entries.add(entry);
    }

    @Entity(name = "Entry")
    public static class Entry {
        @Id
        @GeneratedValue(strategy = GenerationType.IDENTITY)
        private Long id;
        @ManyToOne
        private Account account;
    }
}
