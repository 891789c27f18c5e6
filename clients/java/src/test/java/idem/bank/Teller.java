package idem.bank;

import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import java.util.function.Supplier;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** A service that was written to have a transaction for each call. */
@Service
public class Teller {
    static class WrongPin extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    static class NeedsReview extends Exception {
        private static final long serialVersionUID = 1;
    }

    /** It refers to its own proxy. */
    @Service
    static class Branch {
        @Autowired Branch self;
        @Autowired EntityManager entities;

        @Transactional
        public void open(long id) {
            entities.persist(Wallet.numbered(id));
        }
    }

    @Autowired Wallets wallets;
    @Autowired EntityManager entities;
    @Autowired JdbcTemplate db;

    @Transactional
    public Wallet debit(long id, int amount) {
        Wallet wallet = wallets.findLockedById(id);
        wallet.balance -= amount;
        return wallet;
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void debitSeparately(int amount) {
        db.update("UPDATE wallet SET balance = balance - ? WHERE id = 1", amount);
    }

    @Transactional(isolation = Isolation.SERIALIZABLE)
    public String serializable() {
        return db.queryForObject("SHOW transaction_isolation", String.class);
    }

    @Transactional(isolation = Isolation.REPEATABLE_READ, readOnly = true)
    public String repeatable() {
        return serializable();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public <T> T separately(Supplier<T> work) {
        return work.get();
    }

    @Transactional
    public Terms terms(LockModeType lock) {
        return entities.find(Terms.class, 1L, lock);
    }

    @Transactional
    public void save(Terms terms) {
        entities.merge(terms);
    }

    @Transactional(readOnly = true)
    public void whileReading(Runnable steps) {
        steps.run();
    }

    @Transactional(readOnly = true)
    public int preview(int amount) {
        Wallet wallet = wallets.findById(1L).orElseThrow();
        wallet.balance -= amount;
        return wallet.balance;
    }

    /** In a transaction that is not read-only, its query would flush the change. */
    @Transactional(readOnly = true)
    public int previewAndQuery(int amount) {
        Wallet wallet = wallets.findById(1L).orElseThrow();
        wallet.balance -= amount;
        wallets.count();
        return wallet.balance;
    }

    @Transactional
    public void block() {
        wallets.findById(1L).orElseThrow().state = "blocked";
    }

    @Transactional
    public void refuse() {
        throw new WrongPin();
    }

    @Transactional(noRollbackFor = WrongPin.class)
    public void verify(String pin) {
        if (!"1234".equals(pin)) {
            throw new WrongPin();
        }
    }

    @Transactional
    public void requireCover(Wallet wallet) throws NeedsReview {
        if (wallet.balance < 0) {
            throw new NeedsReview();
        }
    }

    @Transactional
    public void openForReview(long id) throws NeedsReview {
        entities.persist(Wallet.numbered(id));
        throw new NeedsReview();
    }

    @Transactional
    public void open(long id) {
        entities.persist(Wallet.numbered(id));
    }

    @Transactional(propagation = Propagation.SUPPORTS, readOnly = true)
    public void coordinate(Runnable steps) {
        steps.run();
    }
}
