package idem.bank;

import jakarta.persistence.ElementCollection;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PreUpdate;
import jakarta.persistence.Transient;
import java.util.ArrayList;
import java.util.List;

@Entity
public class Wallet {
    @Id
    long id;
    int balance;
    String state = "open";
    @ElementCollection
    List<String> tags = new ArrayList<>();
    @Transient
    private Runnable listener = () -> { };

    static Wallet numbered(long id) {
        var wallet = new Wallet();
        wallet.id = id;
        return wallet;
    }

    void changeState(String value, Runnable beforeUpdate) {
        state = value;
        listener = beforeUpdate;
    }

    @PreUpdate
    void callListener() {
        listener.run();
    }
}
