package idem.bank;

import idem.Idempotent;
import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import jakarta.persistence.Timeout;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.hibernate.LockMode;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.interceptor.MatchAlwaysTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Handlers like {@link EntityHandlers}, whose outcome depends on which changes are written without {@code save}. */
@RestController
public class UnsavedHandlers {
    record Committing(Runnable action) { }

    record Committed(Runnable action) { }

    @Component
    static class Listeners {
        @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
        void before(Committing event) {
            event.action().run();
        }

        @TransactionalEventListener
        void after(Committed event) {
            event.action().run();
        }
    }

    @Autowired Wallets wallets;
    @Autowired Teller teller;
    @Autowired Clerk clerk;
    @Autowired EntityManager entityManager;
    @Autowired JdbcTemplate db;
    @Autowired TransactionTemplate template;
    @Autowired PlatformTransactionManager manager;
    @Autowired ApplicationEventPublisher events;

    @Idempotent(value = "bank", required = false)
    @PostMapping("/queryAfterUnsaved")
    public void queryAfterUnsaved(@RequestParam String by) {
        entityManager.find(Wallet.class, 1L).balance = 50;
        switch (by) {
            case "query" -> wallets.findByState("open");
            case "service" -> wallets.count();
            case "entityManager" -> entityManager.createQuery("FROM Wallet", Wallet.class).getResultList();
            case "nativeQuery" -> entityManager.createNativeQuery("SELECT id FROM wallet").getResultList();
            default -> teller.coordinate(() -> wallets.findByState("open"));
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/writeAfterUnsaved")
    public void writeAfterUnsaved() {
        entityManager.find(Wallet.class, 1L).balance = 50;
        teller.open(2);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/queryInService")
    public long queryInService() {
        var found = new AtomicLong();
        clerk.passOn(() -> {
            entityManager.find(Wallet.class, 1L).state = "blocked";
            found.set(wallets.findByState("blocked").id);
        });
        return found.get();
    }

    /** The tags are loaded while the response is written. */
    @Idempotent(value = "bank", required = false)
    @PostMapping("/hideInResponse")
    public List<String> hideInResponse() {
        Wallet wallet = teller.debit(1, 1);
        wallet.state = "hidden";
        return wallet.tags;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/addUnsaved")
    public void addUnsaved() {
        wallets.findById(1L).orElseThrow().tags.add("unsaved");
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/ownWrite")
    public long ownWrite(@RequestParam String by) {
        switch (by) {
            case "persist" -> entityManager.persist(Wallet.numbered(2));
            case "merge" -> entityManager.merge(entityManager.find(Wallet.class, 1L)).balance = 50;
            case "remove" -> entityManager.remove(entityManager.find(Terms.class, 1L));
            case "lock" -> entityManager.find(Wallet.class, 1L, LockModeType.PESSIMISTIC_WRITE).balance = 50;
            case "refresh" -> {
                Wallet wallet = entityManager.find(Wallet.class, 1L);
                entityManager.refresh(wallet, LockModeType.PESSIMISTIC_WRITE);
                wallet.balance = 50;
            }
            case "lockWithTimeout" ->
                entityManager.find(Wallet.class, 1L, LockModeType.PESSIMISTIC_WRITE, Timeout.s(60)).balance = 50;
            case "lockOfHibernate" -> entityManager.find(Wallet.class, 1L, LockMode.PESSIMISTIC_WRITE).balance = 50;
            case "refreshWithTimeout" -> {
                Wallet wallet = entityManager.find(Wallet.class, 1L);
                entityManager.refresh(wallet, LockModeType.PESSIMISTIC_WRITE, Timeout.s(60));
                wallet.balance = 50;
            }
            case "repository" -> {
                Wallet wallet = wallets.findLockedById(1);
                wallets.count();
                wallet.balance = 50;
            }
            default -> teller.coordinate(
                () -> entityManager.unwrap(SessionImplementor.class).persist(Wallet.numbered(2)));
        }
        return entityManager.createQuery("SELECT count(*) FROM Wallet", Long.class).getSingleResult();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/persistWhileReading")
    public void persistWhileReading() {
        teller.whileReading(() -> entityManager.persist(Wallet.numbered(2)));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeLast")
    public void changeLast(@RequestParam String in) {
        Runnable change = () -> entityManager.find(Wallet.class, 1L).balance = 50;
        switch (in) {
            case "template" -> template.executeWithoutResult(status -> change.run());
            case "manualTransaction" -> {
                TransactionStatus status = manager.getTransaction(null);
                change.run();
                manager.commit(status);
            }
            default -> frozenProxyOf(change).run();
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/hideAfterTemplate")
    public void hideAfterTemplate(@RequestParam boolean detach) {
        Wallet wallet = template.execute(status -> wallets.findById(1L).orElseThrow());
        if (detach) {
            entityManager.detach(wallet);
        }
        wallet.state = "hidden";
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/loadInFrozenProxy")
    public void loadInFrozenProxy() {
        frozenProxyOf(() -> wallets.findById(1L).orElseThrow().balance = 50).run();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeApart")
    public void changeApart() {
        Wallet wallet = wallets.findById(1L).orElseThrow();
        teller.separately(() -> wallet.balance = 50);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeBeforeCommit")
    public void changeBeforeCommit(@RequestParam boolean more) {
        clerk.passOn(() -> {
            Wallet wallet = teller.debit(1, 1);
            events.publishEvent(new Committing(() -> wallet.balance -= wallet.tags.size()));
        });
        if (more) {
            teller.open(2);
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/failBeforeCommit")
    public void failBeforeCommit() {
        clerk.passOn(() -> {
            teller.debit(1, 1);
            events.publishEvent(new Committing(() -> {
                throw new OptimisticLockingFailureException("the listener refuses");
            }));
        });
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/changeInSynchronization")
    public void changeInSynchronization() {
        clerk.passOn(() -> {
            Wallet wallet = teller.debit(1, 1);
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void beforeCommit(boolean readOnly) {
                    wallet.balance--;
                }
            });
        });
    }

    /** The listener loads the tags, and stores the first one as the state. */
    @Idempotent(value = "bank", required = false)
    @PostMapping("/loadAfterCommit")
    public void loadAfterCommit() {
        var debited = new AtomicReference<Wallet>();
        clerk.passOn(() -> {
            debited.set(teller.debit(1, 1));
            events.publishEvent(new Committed(() -> {
                String tag = debited.get().tags.get(0);
                teller.separately(() -> db.update("UPDATE wallet SET state = ?", tag));
            }));
        });
        debited.get().balance = 0;
    }

    @ExceptionHandler(OptimisticLockingFailureException.class)
    public ResponseEntity<String> conflict() {
        return ResponseEntity.status(409).body("outdated");
    }

    /** A transactional service to which idem can't add its interceptor. */
    private Runnable frozenProxyOf(Runnable service) {
        var factory = new ProxyFactory(service);
        factory.addAdvice(
            new TransactionInterceptor((TransactionManager) manager, new MatchAlwaysTransactionAttributeSource()));
        factory.setFrozen(true);
        return (Runnable) factory.getProxy();
    }
}
