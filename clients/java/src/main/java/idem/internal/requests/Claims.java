package idem.internal.requests;

import static idem.internal.common.Redaction.redacted;

import idem.Attempt;
import idem.internal.common.Fault;
import idem.internal.common.Values;
import idem.internal.transactions.SharedState;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.VersionCheck;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BooleanSupplier;
import org.apache.commons.logging.LogFactory;

/**
 * The transaction in which work and recover claim due calls, and what follows if it fails. A worker waits in a copy,
 * and searches from a bookmark. recover fails there, and must pass over nothing.
 */
final class Claims<C> {
    static final String SEE_NAMESPACES = "see \"Calls of another namespace\" in docs/troubleshooting.md";

    private static final String CLAIM_CALLS = """
        SELECT * FROM idem_claim_calls(?::text, ?::text, ?::interval, ?::interval, ?::integer, ?::text::jsonb,
            ?::boolean, ?::boolean)""";
    private static final String POSTPONE = "SELECT idem_postpone(?::text, ?::text, ?::text)";

    /** The column run is null if nothing was claimed. */
    private record Row(Boolean run, Owner owner, String bookmark, String copyReason, boolean hasOtherNamespace) {
        static Row of(ResultSet row) throws SQLException {
            return new Row(row.getObject("run", Boolean.class), Owner.of(row), row.getString("bookmark"),
                row.getString("copy_reason"), row.getBoolean("other_namespace"));
        }
    }

    /** How far one such transaction has come, also if it has failed. */
    static final class Batch<C> {
        private final CallFlow.Permit permit = new CallFlow.Permit();
        private volatile Transaction transaction;
        private Row last;
        private List<Attempt<C>> calls = List.of();
        private Owner suspect;      // the record that is to blame for a failure
        private boolean isPostponed;

        /** After a failure, their marks may be committed. Unless they are confirmed, makeCall takes those back. */
        List<Attempt<C>> calls() {
            return calls;
        }

        CallFlow.Permit permit() {
            return permit;
        }

        /** The record that has failed, or else any of those that were found. Null: there was none. */
        Owner owner() {
            if (suspect != null) {
                return suspect;
            }
            return last == null || last.run() == null ? null : last.owner();
        }

        /** Whether a record's claim has failed, but the next one will not meet it. */
        boolean isPostponed() {
            return isPostponed;
        }

        boolean hasAsked() {
            return last != null;
        }

        /** Only if it has asked. */
        String copyReason() {
            return last.copyReason();
        }

        boolean hasOtherNamespace() {
            return last != null && last.hasOtherNamespace();
        }

        /** Ends the wait for the database, if it is in one. Any thread may call it. */
        void abort() {
            if (transaction != null) {
                transaction.abortIfConnected();
            }
        }
    }

    private final SharedState shared;
    private final CallPlan<C, ?> plan;
    private final CallFlow<C, ?> flow;
    private final BooleanSupplier goesOn;
    private final Watch watch;
    private final boolean isOfWorker;
    private final VersionCheck version = new VersionCheck();
    private String bookmark;

    Claims(SharedState shared, CallPlan<C, ?> plan, CallFlow<C, ?> flow, BooleanSupplier goesOn, Watch watch) {
        this.shared = shared;
        this.plan = plan;
        this.flow = flow;
        this.goesOn = goesOn;
        this.watch = watch;
        isOfWorker = watch.isOn();
    }

    void requireVersion(Transaction transaction) {
        version.require(transaction);
    }

    void take(Batch<C> batch, int maxCalls, boolean newest) throws Exception {
        try {
            run(batch, transaction -> {
                requireVersion(transaction);
                if (goesOn.getAsBoolean()) {        // the wait for a connection may be long
                    claim(transaction, batch, maxCalls, newest);
                }
                return null;
            });
        } catch (Exception | LinkageError | AssertionError | StackOverflowError error) {
            boolean isOutage = Fault.of(error) == Fault.TRANSIENT && !Fault.isSetback(error);
            if (batch.suspect != null && !isOutage) {
                postpone(batch, error);
            }
            throw error;
        }
    }

    private void run(Batch<C> batch, Transaction.Body<?> body) throws Exception {
        batch.transaction = shared.transaction();
        watch.run(batch.transaction, body);
    }

    private void claim(Transaction transaction, Batch<C> batch, int maxCalls, boolean newest) throws Exception {
        flow.startClock(batch.permit);
        List<Row> rows = transaction.queryIdentified(CLAIM_CALLS, (row, _) -> Row.of(row), Values.typed(
            plan.operation(), plan.namespace(), Values.interval(plan.timeout()), Values.interval(plan.dedupWindow()),
            maxCalls, bookmark, newest, isOfWorker));
        batch.last = rows.getLast();
        if (isOfWorker) {
            bookmark = batch.last.bookmark();
        }
        if (batch.last.run() == null) {
            return;
        }
        if (!batch.last.run()) {
            batch.suspect = batch.last.owner();
            transaction.perform(() -> plan.unknown().unknown(batch.suspect.resourceId()));
            return;
        }
        List<Attempt<C>> calls = new ArrayList<>();
        for (Row row : rows) {
            batch.suspect = row.owner();        // its context may be one that the class can't read
            calls.add(plan.attemptOf(row.owner()));
        }
        batch.suspect = null;
        batch.calls = calls;
        flow.confirmAfterCommit(transaction, calls, batch.permit);
    }

    private void postpone(Batch<C> batch, Throwable cause) {
        Owner record = batch.suspect;
        try {
            run(batch, transaction ->
                transaction.query(POSTPONE, (_, n) -> n, record.principal(), record.key(), Fault.nameOf(cause)));
            batch.isPostponed = true;
        } catch (Exception error) {
            LogFactory.getLog("idem").warn(
                plan.operation() + " " + record.resourceId() + ": could not postpone it: " + Fault.nameOf(error),
                redacted(error));
        }
    }
}
