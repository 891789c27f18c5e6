package idem.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

@Entity
public class Wallet {
    @Id
    long id;
    int balance;
    String state = "open";

    static Wallet numbered(long id) {
        var wallet = new Wallet();
        wallet.id = id;
        return wallet;
    }
}
