package idem.bank;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;

/** A service like {@link Teller}, but with JDBC and a cache. */
@Service
public class Clerk {
    record Debited() { }

    @Autowired JdbcTemplate db;

    public int balance() {
        return db.queryForObject("SELECT balance FROM wallet WHERE id = 1", Integer.class);
    }

    @Cacheable("balance")
    public int cachedBalance() {
        return balance();
    }

    @CacheEvict(cacheNames = "balance", allEntries = true)
    @Transactional
    public void debit(int amount) {
        setBalance(balance() - amount);
    }

    @CacheEvict(cacheNames = "balance", allEntries = true)
    @TransactionalEventListener(classes = Debited.class, phase = TransactionPhase.AFTER_COMPLETION)
    public void evict() { }

    @Transactional(isolation = Isolation.SERIALIZABLE)
    public void debitSerializably(Runnable meanwhile) {
        int balance = balance();
        meanwhile.run();
        setBalance(balance - 1);
    }

    @Transactional
    public void debitLocked(Runnable meanwhile) {
        db.execute("SELECT FROM wallet WHERE id = 1 FOR UPDATE");
        debitSerializably(meanwhile);
    }

    @Transactional(noRollbackFor = Teller.WrongPin.class)
    public void debitThenRefuse() {
        debit(10);
        throw new Teller.WrongPin();
    }

    @Transactional
    public void passOn(Runnable service) {
        service.run();
    }

    @Transactional(noRollbackFor = Teller.WrongPin.class)
    public void passOnExempt(Runnable service) {
        service.run();
    }

    @Transactional(noRollbackFor = DuplicateKeyException.class)
    public boolean open(boolean onConflict) {
        return db.update("INSERT INTO wallet VALUES (1)" + (onConflict ? " ON CONFLICT DO NOTHING" : "")) == 1;
    }

    private void setBalance(int balance) {
        db.update("UPDATE wallet SET balance = ? WHERE id = 1", balance);
    }
}
