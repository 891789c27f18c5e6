package idem.internal.requests;

import idem.Call;
import idem.internal.transactions.SharedState;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.Watchdog;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.LogFactory;

/** Notices a silent connection and a send that hangs. It is on only in a worker, which has no caller who would. */
final class Watch {
    static final Watch OFF = new Watch(null);

    private static final String LATE_SEND =
        "send has outlasted its timeout, and holds a slot until it returns; pass the remaining time to your client";

    private final SharedState shared;

    Watch(SharedState shared) {
        this.shared = shared;
    }

    /** A call that returns after Idem.close has no timers any more, but may still store its result. */
    boolean isOn() {
        return shared != null && !shared.timers().isShutdown();
    }

    <T> T run(Transaction transaction, Transaction.Body<T> body) throws Exception {
        return run(transaction, new Watchdog.Period(), body);
    }

    <T> T run(Transaction transaction, Watchdog.Period period, Transaction.Body<T> body) throws Exception {
        return isOn() ? Watchdog.run(shared, transaction, period, body) : transaction.run(body);
    }

    /** The plan's send, with a warning if it is still running a second after its deadline. */
    <C, R> Call.Send<C, R> sendOf(CallPlan<C, R> plan) {
        if (!isOn()) {
            return plan.send();
        }
        return (attempt, left) -> {
            Future<?> warning = shared.timers().schedule(
                () -> LogFactory.getLog("idem").warn(plan.about(attempt, LATE_SEND)),
                left.plusSeconds(1).toMillis(), TimeUnit.MILLISECONDS);
            try {
                return plan.send().send(attempt, left);
            } finally {
                warning.cancel(false);
            }
        };
    }
}
