package idem;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import org.springframework.dao.DataAccessException;

/** Finishing the calls that were left open. */
final class Recovery<C, R> {
    private static final String CLAIM_STALE = "SELECT * FROM idem_claim_stale(?::text, ?::integer)";
    private static final String LIST_UNKNOWN = "SELECT * FROM idem_list_unknown(?::text)";

    /** What became of one stale record, also if its transaction has failed. */
    private static final class Stale<C> {
        private final CallFlow.Permit permit = new CallFlow.Permit();
        private Owner owner;            // null: no record was found
        private boolean run;
        private Attempt<C> attempt;     // null: the call may not be repeated
    }

    private final SharedState shared;
    private final CallPlan<C, R> plan;
    private final CallFlow<C, R> flow;

    Recovery(SharedState shared, CallPlan<C, R> plan, CallFlow<C, R> flow) {
        this.shared = shared;
        this.plan = plan;
        this.flow = flow;
    }

    /** It claims one record at a time, so that no lease runs out in a queue. */
    void recover(int limit, Duration budget) {
        long start = System.nanoTime();
        List<Exception> errors = new ArrayList<>();
        int leftStale = 0;
        for (int n = 0; n < limit; n++) {
            var stale = new Stale<C>();
            Transaction transaction = shared.transaction();
            try {
                skipping(leftStale, () -> transaction.run(same -> claim(transaction, stale)));
                if (stale.attempt != null) {
                    flow.finish(stale.attempt, flow.send(stale.attempt, stale.permit));
                }
            } catch (Exception error) {
                errors.add(stale.owner == null ? error : about(stale.owner, error));
                leftStale += transaction.isCommitted() ? 0 : 1;
            }
            if (stale.owner == null || isSpent(budget, start)) {
                break;
            }
        }
        report("some records could not be recovered", errors);
    }

    void reconcile(Call.Ask<C, ? extends R> ask, Duration budget) {
        long start = System.nanoTime();
        List<Owner> owners = shared.jdbc().query(LIST_UNKNOWN, (row, n) -> Owner.of(row), plan.operation());
        if (budget != null) {       // or the same unanswered records would use it up each time
            Collections.shuffle(owners);
        }
        List<Exception> errors = new ArrayList<>();
        for (Owner owner : owners) {
            try {
                var attempt = new Attempt<>(owner, plan.contextType());
                R result = CallFlow.definite(ask.ask(attempt));
                if (result != null) {
                    flow.finish(attempt, new CallFlow.Answer<>(result, null));
                }
            } catch (Exception error) {     // the oldest record must not block the others for ever
                errors.add(about(owner, error));
                if (Fault.of(error) == Fault.TRANSIENT) {
                    break;                  // the database is away, and each record would wait for it
                }
            }
            if (isSpent(budget, start)) {
                break;
            }
        }
        report("some UNKNOWN records could not be settled", errors);
    }

    private static boolean isSpent(Duration budget, long start) {
        return budget != null && Duration.ofNanos(System.nanoTime() - start).compareTo(budget) >= 0;
    }

    private Void claim(Transaction transaction, Stale<C> stale) throws Exception {
        flow.startClock(stale.permit);
        transaction.query(CLAIM_STALE, (row, n) -> {
            stale.owner = Owner.of(row);
            stale.run = row.getBoolean("run");
            return stale;
        }, plan.operation(), 1);
        if (stale.owner == null) {
            return null;
        }
        if (!stale.run) {
            transaction.perform(() -> plan.unknown().unknown(stale.owner.resourceId()));
        } else if (markCall(transaction, stale.owner)) {
            stale.attempt = new Attempt<>(stale.owner, plan.contextType());
            flow.confirmAfterCommit(transaction, stale.attempt, stale.permit);
        } else {
            flow.markUnknown(transaction, stale.owner, "the call would end after dedup_window");
        }
        return null;
    }

    /** Whether the call may be repeated. */
    private boolean markCall(Transaction transaction, Owner owner) {
        transaction.execute("SAVEPOINT mark_call");
        try {
            owner.markCall(transaction, plan.timeout(), plan.dedupWindow());
            return true;
        } catch (DataAccessException error) {
            if (!"ID002".equals(Fault.sqlState(error))) {
                throw error;
            }
            transaction.execute("ROLLBACK TO mark_call");
            return false;
        }
    }

    /** A record whose claim was rolled back is the oldest again. While another session locks it, it is skipped. */
    private void skipping(int records, Callable<Void> step) throws Exception {
        if (records == 0) {
            step.call();
            return;
        }
        try (Connection secondConnection = shared.dataSource().getConnection()) {
            boolean autoCommit = secondConnection.getAutoCommit();
            secondConnection.setAutoCommit(false);
            try (PreparedStatement lock = secondConnection.prepareStatement(CLAIM_STALE)) {
                lock.setString(1, plan.operation());
                lock.setInt(2, records);
                lock.execute();
                step.call();
            } finally {
                secondConnection.rollback();
                secondConnection.setAutoCommit(autoCommit);
            }
        }
    }

    private static Exception about(Owner owner, Exception error) {
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        return new IllegalStateException("resource " + owner.resourceId(), error);
    }

    private static void report(String message, List<Exception> errors) {
        if (!errors.isEmpty()) {
            var all = new IllegalStateException(message);
            errors.forEach(all::addSuppressed);
            throw all;
        }
    }
}
