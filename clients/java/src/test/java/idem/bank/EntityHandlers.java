package idem.bank;

import idem.Idem;
import idem.Idempotent;
import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import jakarta.persistence.OptimisticLockException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Handlers like {@link Handlers}, whose outcome depends on where a persistence context begins and ends. */
@RestController
public class EntityHandlers {
    @Autowired Wallets wallets;
    @Autowired Teller teller;
    @Autowired Teller.Branch branch;
    @Autowired Clerk clerk;
    @Autowired EntityManager entityManager;
    @Autowired JdbcTemplate db;
    @Autowired TransactionTemplate template;
    @Autowired PlatformTransactionManager manager;
    @Autowired ObjectProvider<Idem> idem;

    @Idempotent(value = "bank", required = false)
    @PostMapping("/loadAndSave")
    public void loadAndSave() {
        Wallet wallet = wallets.findById(1L).orElseThrow();
        wallet.balance = 50;
        wallets.save(wallet);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/loadThenLock")
    public void loadThenLock() {
        wallets.findById(1L).orElseThrow();
        teller.debitSeparately(10);
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/queryThenLock")
    public void queryThenLock() {
        wallets.findByState("open");
        teller.debitSeparately(10);
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/findThenLock")
    public void findThenLock() {
        entityManager.find(Wallet.class, 1L);
        teller.debitSeparately(10);
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/emitThenLock")
    public void emitThenLock() {
        if (TransactionSynchronizationManager.isActualTransactionActive()) {
            idem.getObject().emit("wallets", 1, "seen", "{}");
        }
        loadThenLock();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/insertThenLock")
    public void insertThenLock() {
        wallets.findById(1L).orElseThrow();
        teller.open(2);
        teller.debitSeparately(10);
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/bulkUpdate")
    public void bulkUpdate() {
        wallets.findById(1L).orElseThrow();
        wallets.chargeFees();
        teller.block();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/compare")
    public int compare() {
        Wallet before = wallets.findById(1L).orElseThrow();
        Wallet after = teller.debit(1, 1);
        return before.balance - after.balance;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/oldVersion")
    public void oldVersion() {
        Terms terms = teller.terms(LockModeType.NONE);
        terms.version = 1;
        terms.fee = 9;
        teller.save(terms);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/forceIncrement")
    public int forceIncrement() {
        teller.terms(LockModeType.OPTIMISTIC_FORCE_INCREMENT);
        return teller.terms(LockModeType.NONE).version;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/checkVersion")
    public void checkVersion(@RequestParam boolean changed) {
        clerk.passOn(() -> {
            teller.terms(LockModeType.OPTIMISTIC);
            if (changed) {
                teller.separately(() -> db.update("UPDATE terms SET version = version + 1"));
            }
            teller.debit(1, 1);
        });
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/refuseUnsaved")
    public ResponseEntity<String> refuseUnsaved(@RequestParam String by) {
        Wallet wallet = switch (by) {
            case "id" -> wallets.findById(1L).orElseThrow();
            case "query" -> wallets.findByState("open");
            case "service" -> teller.debit(1, 0);
            default -> entityManager.find(Wallet.class, 1L);
        };
        wallet.balance -= 500;
        return ResponseEntity.status(422).body("overdrawn");
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeInTransaction")
    @Transactional
    public void changeInTransaction() {
        wallets.findById(1L).orElseThrow().balance = 50;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/preview")
    public int preview() {
        return teller.preview(20);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/previewAndQuery")
    public int previewAndQuery() {
        return teller.previewAndQuery(20);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/writeWhileReading")
    public void writeWhileReading() {
        teller.whileReading(() -> teller.open(2));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/lockInTemplate")
    public void lockInTemplate() {
        template.executeWithoutResult(status -> wallets.findById(1L).orElseThrow());
        teller.debitSeparately(10);
        template.executeWithoutResult(status -> wallets.findLockedById(1).balance--);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeInTemplate")
    public void changeInTemplate() {
        template.executeWithoutResult(status -> {
            Wallet wallet = wallets.findById(1L).orElseThrow();
            template.executeWithoutResult(inner -> teller.open(2));
            wallet.balance = 50;
        });
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeByHand")
    public void changeByHand() {
        TransactionStatus status = manager.getTransaction(null);
        Wallet wallet = wallets.findById(1L).orElseThrow();
        teller.open(2);
        wallet.balance = 50;
        manager.commit(status);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/readAfterTemplate")
    public int readAfterTemplate(@RequestParam boolean flush) {
        template.executeWithoutResult(status -> {
            wallets.findById(1L).orElseThrow().balance = 50;
            if (flush) {
                entityManager.flush();
            }
        });
        return clerk.balance();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/lockAfterTransactionByHand")
    public void lockAfterTransactionByHand(@RequestParam boolean clear) {
        manager.commit(manager.getTransaction(null));
        wallets.findById(1L).orElseThrow();
        teller.debitSeparately(10);
        if (clear) {
            entityManager.clear();
        }
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/templateAfterCommit")
    public void templateAfterCommit() {
        var apart = new TransactionTemplate(manager);
        apart.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        clerk.passOn(() -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                apart.executeWithoutResult(status -> teller.debit(1, 1));
            }
        }));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/queryInListener")
    public void queryInListener() {
        template.executeWithoutResult(status -> wallets.findById(1L).orElseThrow()
            .changeState("blocked", () -> wallets.findById(2L)));
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/secondProxy")
    public void secondProxy() {
        wallets.save(Wallet.numbered(2));
        wallets.waiveFees();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/circularService")
    public void circularService() {
        branch.open(2);
        entityManager.clear();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/supportingService")
    public void supportingService() {
        teller.coordinate(() -> teller.open(2));
        entityManager.clear();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/queryInSupportingService")
    public boolean queryInSupportingService() {
        var isManaged = new AtomicBoolean();
        teller.coordinate(() -> isManaged.set(entityManager.contains(wallets.findByState("open"))));
        return isManaged.get();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/catchChecked")
    public ResponseEntity<String> catchChecked() {
        try {
            teller.openForReview(2);
            return ResponseEntity.ok("passed");
        } catch (Teller.NeedsReview error) {
            entityManager.clear();
            return ResponseEntity.accepted().body("in review");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/discardRefused")
    public ResponseEntity<String> discardRefused() {
        Wallet wallet = wallets.findById(1L).orElseThrow();
        wallet.balance -= 500;
        try {
            teller.requireCover(wallet);
            return ResponseEntity.ok("passed");
        } catch (Teller.NeedsReview error) {
            return ResponseEntity.status(422).body("overdrawn");
        }
    }

    @ExceptionHandler({OptimisticLockException.class, OptimisticLockingFailureException.class})
    public ResponseEntity<String> conflict() {
        return ResponseEntity.status(409).body("outdated");
    }
}
