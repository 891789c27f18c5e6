package idem.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PreUpdate;
import jakarta.persistence.Transient;

@Entity
public class Wallet {
    @Id
    long id;
    int balance;
    String state = "open";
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
