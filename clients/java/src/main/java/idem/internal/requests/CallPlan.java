package idem.internal.requests;

import idem.Attempt;
import idem.Call;
import java.time.Duration;
import java.util.function.Function;

/**
 * What {@link Call.Builder} has collected.
 *
 * @param readsResult whether the application gave respond or settle
 */
public record CallPlan<C, R>(String operation, Attempts<C> attempts, String namespace,
        Duration timeout, Duration dedupWindow, Duration backoff,
        Call.Prepare<C> prepare, Call.Send<C, R> send, Call.Respond<C, R> respond, Call.Settle<C, R> settle,
        Call.Unknown unknown, boolean readsResult, boolean independentFailures) {
    /** Converts between the record's owner and what callbacks see of it. */
    public record Attempts<C>(Function<Owner, Attempt<C>> ofOwner, Function<Attempt<C>, Owner> toOwner) { }

    Attempt<C> attemptOf(Owner owner) {
        return attempts.ofOwner().apply(owner);
    }

    Owner ownerOf(Attempt<C> attempt) {
        return attempts.toOwner().apply(attempt);
    }

    /** A line for the log. */
    String about(Attempt<?> attempt, String text) {
        return operation + " " + attempt.resourceId() + ": " + text;
    }
}
