package idem.bank;

import jakarta.persistence.LockModeType;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.Lock;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.transaction.annotation.Transactional;

/** Its cached method puts it behind a second proxy. */
public interface Wallets extends JpaRepository<Wallet, Long> {
    @Cacheable("counts")
    long countByState(String state);

    Wallet findByState(String state);

    @Lock(LockModeType.PESSIMISTIC_WRITE)
    Wallet findLockedById(long id);

    @Transactional
    @Modifying
    @Query("UPDATE Wallet SET balance = balance - 10")
    void chargeFees();

    @Transactional
    @Modifying(clearAutomatically = true)
    @Query("UPDATE Terms SET fee = 0")
    void waiveFees();
}
