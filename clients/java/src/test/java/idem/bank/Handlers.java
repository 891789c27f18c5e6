package idem.bank;

import idem.Idempotent;
import jakarta.servlet.http.Cookie;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.dao.DataAccessException;
import org.springframework.http.HttpEntity;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RequestPart;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartHttpServletRequest;
import org.springframework.web.server.ResponseStatusException;

/** Ordinary handlers, not all of them right in one transaction. Without a key, they run without the wrapper. */
@RestController
public class Handlers extends BaseHandlers<Handlers.Debit> implements WalletApi {
    public record Debit(int amount) { }

    @Autowired Teller teller;
    @Autowired JdbcTemplate db;
    @Autowired Clerk clerk;
    @Autowired Rival rival;
    @Autowired TransactionTemplate template;
    @Autowired ApplicationEventPublisher events;

    @Idempotent(value = "bank", required = false)
    @PostMapping("/debit")
    public int debit() {
        return teller.debit(1, 1).balance;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/raceSerializable")
    public void raceSerializable() {
        clerk.debitSerializably(() -> rival.start(() -> teller.debit(1, 10)));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/raceLocked")
    public void raceLocked() {
        clerk.debitLocked(() -> rival.start(() -> teller.debit(1, 10)));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/javaLock")
    public String javaLock() {
        var lock = new ReentrantLock();
        Runnable debit = () -> {
            lock.lock();
            try {
                clerk.debit(10);
            } finally {
                lock.unlock();
            }
        };
        debit.run();
        rival.start(debit);
        return lock.isLocked() ? "a second debit would hang" : "free";
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/rowLock")
    public void rowLock() {
        clerk.debitLocked(() -> { });
        rival.start(() -> teller.debit(1, 10));
        clerk.debitLocked(() -> { });
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/evict")
    public String evict(@RequestParam boolean again) {
        clerk.debit(10);
        if (again) {
            events.publishEvent(new Clerk.Debited());
        }
        rival.start(clerk::cachedBalance);
        return "row " + clerk.balance() + ", cache " + clerk.cachedBalance();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/evictThenFail")
    public void evictThenFail(@RequestParam boolean again) {
        clerk.debit(10);
        if (again) {
            events.publishEvent(new Clerk.Debited());
        }
        clerk.cachedBalance();
        teller.refuse();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/isolation")
    public String isolation() {
        return teller.repeatable();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/catchAll")
    public ResponseEntity<String> catchAll() {
        try {
            return ResponseEntity.ok(teller.serializable());
        } catch (RuntimeException error) {
            return ResponseEntity.status(409).body("sold out");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/isolationApart")
    public String isolationApart() {
        return teller.separately(teller::serializable);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/writeAfterCatch")
    public ResponseEntity<String> writeAfterCatch() {
        try {
            teller.refuse();
            return ResponseEntity.ok("passed");
        } catch (Teller.WrongPin error) {
            teller.block();
            return ResponseEntity.status(403).body("wrong PIN");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/writeAfterCatchInService")
    public ResponseEntity<String> writeAfterCatchInService() {
        clerk.passOn(this::writeAfterCatch);
        return ResponseEntity.status(403).body("wrong PIN");
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/readAfterCatch")
    public ResponseEntity<String> readAfterCatch() {
        try {
            teller.refuse();
            return ResponseEntity.ok("passed");
        } catch (Teller.WrongPin error) {
            return ResponseEntity.status(403).body("balance " + teller.preview(0));
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/onlyCatch")
    public ResponseEntity<String> onlyCatch() {
        try {
            teller.refuse();
            return ResponseEntity.ok("passed");
        } catch (Teller.WrongPin error) {
            return ResponseEntity.status(403).body("wrong PIN");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/findOrCreate")
    public ResponseEntity<String> findOrCreate() {
        try {
            teller.refuse();
            return ResponseEntity.ok("passed");
        } catch (Teller.WrongPin error) {
            teller.open(2);
            return ResponseEntity.ok("created");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/noRollbackFor")
    public ResponseEntity<String> noRollbackFor() {
        try {
            teller.verify("0000");
            return ResponseEntity.ok("passed");
        } catch (Teller.WrongPin error) {
            teller.block();
            return ResponseEntity.status(403).body("wrong PIN");
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/writeBeforeCatch")
    public ResponseEntity<String> writeBeforeCatch(@RequestParam boolean exempt) {
        clerk.debit(10);
        return exempt ? noRollbackFor() : onlyCatch();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/nested")
    public String nested(@RequestParam boolean exempt) {
        Consumer<Runnable> outerService = exempt ? clerk::passOnExempt : clerk::passOn;
        try {
            outerService.accept(() -> teller.verify("0000"));
            return "passed";
        } catch (Teller.WrongPin error) {
            return "wrong PIN";
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/exemptAfterWrite")
    public void exemptAfterWrite() {
        try {
            clerk.debitThenRefuse();
        } catch (Teller.WrongPin error) {
            clerk.debit(10);
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/duplicate")
    public boolean duplicate(@RequestParam boolean onConflict) {
        try {
            return clerk.open(onConflict);
        } catch (DataAccessException error) {
            return false;
        }
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/throwChecked")
    public void throwChecked(@RequestParam long id) throws Teller.NeedsReview {
        teller.openForReview(id);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/requiresNew")
    public void requiresNew() {
        teller.debitSeparately(10);
        teller.debit(1, 1);
        teller.refuse();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/joined")
    public void joined() {
        clerk.debit(10);
        teller.refuse();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/manager")
    public void manager(@RequestParam boolean second) {
        var chosen = second ? new TransactionTemplate(new JdbcTransactionManager(db.getDataSource())) : template;
        chosen.executeWithoutResult(status -> db.update("UPDATE wallet SET balance = balance - 10"));
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/status")
    public ResponseEntity<String> status(@RequestParam int code, HttpServletResponse response) {
        teller.debit(1, 1);
        response.addCookie(new Cookie("seen", "1"));
        return ResponseEntity.status(code).body("answer");
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/cookieThenThrow")
    public void cookieThenThrow(HttpServletResponse response) {
        response.addCookie(new Cookie("seen", "1"));
        teller.refuse();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/statusException")
    public void statusException() {
        teller.debit(1, 1);
        throw new ResponseStatusException(HttpStatus.GONE);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/statusWithReason")
    @ResponseStatus(code = HttpStatus.GONE, reason = "closed")
    public void statusWithReason() {
        teller.debit(1, 1);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/json")
    public int json(@RequestBody Debit debit) {
        return teller.debit(1, debit.amount()).balance;
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/form")
    public int form(@ModelAttribute Debit debit) {
        return json(debit);
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/entity")
    public String entity(HttpEntity<String> request) {
        return request.getBody();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/stream")
    public String stream(HttpServletRequest request) throws IOException {
        return request.getReader().readLine();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/parts")
    public String parts(@RequestPart Debit debit, @RequestPart MultipartFile file) {
        return debit.amount() + " for " + file.getOriginalFilename();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/screened")
    public String screened(MultipartHttpServletRequest form) {
        return form.getFileMap().keySet().toString();
    }

    @Idempotent(value = "bank", required = false)
    @PostMapping("/cast")
    public String cast(HttpServletRequest request) {
        return request instanceof MultipartHttpServletRequest form ? form.getFile("file").getSize() + " bytes" : "none";
    }

    @Override
    public int overridden(Debit debit) {
        return json(debit);
    }

    @Override
    public int annotatedInInterface() {
        return debit();
    }

    @Idempotent(value = "bank", required = false)
    @Override
    public int mappedInInterface() {
        return debit();
    }

    @ExceptionHandler({Teller.WrongPin.class, Teller.NeedsReview.class})
    public ResponseEntity<String> conflict(Exception error) {
        return ResponseEntity.status(409).body(error.getClass().getSimpleName());
    }
}
