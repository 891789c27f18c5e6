package idem;

import java.time.Duration;

/** What {@link Call.Builder} has collected. */
record CallPlan<C, R>(String operation, Class<C> contextType, String namespace,
        Duration timeout, Duration dedupWindow, Duration backoff,
        Call.Prepare<C> prepare, Call.Send<C, R> send, Call.Respond<C, R> respond, Call.Settle<C, R> settle,
        Call.Unknown unknown) {
}
