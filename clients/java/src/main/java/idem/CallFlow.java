package idem;

import static idem.Redaction.redacted;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.dao.DataAccessException;

/** The two transactions around an external call, as docs/calls.md describes them. */
final class CallFlow<C, R> {
    private static final Log LOG = LogFactory.getLog("idem");

    /** For how long transaction two is repeated. */
    private static final Duration RETRY_FOR = Duration.ofMinutes(1);
    private static final Set<String> SUPERSEDED = Set.of("ID001", "ID002");
    private static final Set<String> NOT_CONFIRMED = Set.of("ID001", "57014");
    private static final String SCHEDULE = """
        SELECT principal_id, idem_key(key) AS idempotency_key, attempt, resource_id, claim_context AS context
        FROM (SELECT ?::text, ?::text) AS request (principal_id, key),
            idem_schedule(principal_id, key, ?::text, ?::jsonb, ?::interval, namespace => ?::text)""";

    /** The bank's definite result, or null and the reason. */
    record Answer<R>(R result, String reason) { }

    /** Whether a call may start, and until when it may last. */
    static final class Permit {
        private long deadline;      // of System.nanoTime
        private boolean confirmed;
    }

    /** Transaction one gives either an attempt or a response. */
    private record Start<C>(Attempt<C> attempt, Response response) { }

    private final SharedState shared;
    private final CallPlan<C, R> plan;

    CallFlow(SharedState shared, CallPlan<C, R> plan) {
        this.shared = shared;
        this.plan = plan;
    }

    Response run(Request request, String context) throws Exception {
        var permit = new Permit();
        Start<C> start = shared.transaction().run(transaction -> {
            startClock(permit);
            Start<C> claimed = claim(transaction, request, context);
            if (claimed.attempt() != null) {
                confirmAfterCommit(transaction, claimed.attempt(), permit);
            }
            return claimed;
        });
        if (start.attempt() == null) {
            return start.response();
        }
        Answer<R> answer = send(start.attempt(), permit);
        Optional<Response> response = finish(start.attempt(), answer);
        return response.isPresent() ? response.get() : claimAgain(request, context, start.attempt(), answer);
    }

    /** In the caller's transaction. Tells whether the key was new. */
    boolean schedule(Request request, String context, Duration delay) throws Exception {
        List<Owner> scheduled = shared.jdbc().query(SCHEDULE, (row, n) -> Owner.of(row), request.principal,
            request.key, plan.operation(), context, Values.interval(delay), plan.namespace());
        if (scheduled.isEmpty()) {
            return false;
        }
        plan.prepare().prepare(new Attempt<>(scheduled.get(0), plan.contextType()));
        return true;
    }

    /** Just before the claim, so that the deadline is never after call_deadline, whatever the two clocks show. */
    void startClock(Permit permit) {
        permit.deadline = System.nanoTime() + plan.timeout().toNanos();
    }

    void confirmAfterCommit(Transaction transaction, Attempt<C> attempt, Permit permit) {
        transaction.afterCommit(() -> {
            try {
                transaction.again(() -> attempt.owner().confirm(transaction));
                permit.confirmed = true;
            } catch (DataAccessException error) {
                if (!NOT_CONFIRMED.contains(Fault.sqlState(error))) {
                    throw error;
                }
            }
        });
    }

    /** The only way to the bank. */
    Answer<R> send(Attempt<C> attempt, Permit permit) {
        if (!permit.confirmed) {
            return new Answer<>(null, "the claim was not confirmed before the call");
        }
        Duration left = Duration.ofNanos(permit.deadline - System.nanoTime());
        if (left.toMillis() <= 0) {     // to many HTTP clients, 0 means no limit
            return new Answer<>(null, "the deadline passed before the call");
        }
        try {
            return new Answer<>(definite(plan.send().send(attempt, left)), "no definite answer");
        } catch (Misuse error) {
            throw error;
        } catch (Exception error) {     // even after a refused connection: an earlier attempt may have charged
            if (error instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            LOG.warn(about(attempt, "send threw " + Fault.nameOf(error)), redacted(error));
            shared.callErrorHook(error);
            return new Answer<>(null, error.getClass().getSimpleName());    // its message may quote the request
        }
    }

    /** Null, unless what the bank's client has returned is a result. */
    static <R> R definite(R result) {
        if (result != null && (result instanceof Future || result instanceof CompletionStage
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result.getClass()) != null)) {
            throw new Misuse("wait for the bank's answer, and return that, not a " + result.getClass().getName());
        }
        return result instanceof Optional<?> optional && optional.isEmpty() ? null : result;
    }

    /** Transaction two. Empty: the attempt no longer owns the record, or is completed. */
    Optional<Response> finish(Attempt<C> attempt, Answer<R> answer) throws Exception {
        try {
            return Optional.of(retrying(attempt, answer, transaction -> store(transaction, attempt, answer)));
        } catch (DataAccessException error) {
            if (!isSuperseded(error)) {
                throw error;
            }
            LOG.warn(about(attempt, "the attempt was superseded"));
            return Optional.empty();
        }
    }

    Response markUnknown(Transaction transaction, Owner owner, String reason) throws Exception {
        Response response = owner.markUnknown(transaction, reason);
        transaction.perform(() -> plan.unknown().unknown(owner.resourceId()));
        return response;
    }

    private Start<C> claim(Transaction transaction, Request request, String context) throws Exception {
        var terms = new Claim.Terms(plan.namespace(), plan.timeout(), plan.dedupWindow(), context);
        Claim claim = Claim.take(transaction, plan.operation(), request, terms);
        if (!claim.run()) {
            if ("UNKNOWN".equals(claim.outcome()) && claim.changed()) {
                transaction.perform(() -> plan.unknown().unknown(claim.resourceId()));
            }
            return new Start<>(null, claim.response());
        }
        var attempt = new Attempt<>(claim.owner(), plan.contextType());
        if ("STARTED".equals(claim.outcome())) {
            transaction.perform(() -> plan.prepare().prepare(attempt));
        }
        return new Start<>(attempt, null);
    }

    /** Another attempt took over, the claim was lost, or a COMMIT that seemed lost was not. The answer still holds. */
    private Response claimAgain(Request request, String context, Attempt<C> first, Answer<R> answer) throws Exception {
        Start<C> again = retrying(first, answer, transaction -> claim(transaction, request, context));
        Response response = again.attempt() == null
            ? again.response()
            : finish(again.attempt(), answer).orElseGet(Response::tryAgain);
        if (answer.result() != null && response.code() != null) {   // it is neither stored nor a replay
            logLoss(first, response.code(), null);
        }
        return response;
    }

    private Response store(Transaction transaction, Attempt<C> attempt, Answer<R> answer) throws Exception {
        Owner owner = attempt.owner();
        if (answer.result() == null) {
            LOG.warn(about(attempt, answer.reason()));
            return plan.dedupWindow().isZero()
                ? markUnknown(transaction, owner, answer.reason())
                : owner.yieldFor(transaction, plan.backoff());
        }
        Response response = Response.returnedBy("respond", plan.respond().respond(attempt, answer.result()));
        Response stored = owner.complete(transaction, response);    // before settle, since it fences stale attempts
        transaction.perform(() -> plan.settle().settle(attempt, answer.result()));
        return stored;
    }

    /** Repeats a transaction after transient faults, if it carries a result that only this process has. */
    private <T> T retrying(Attempt<C> attempt, Answer<R> answer, Transaction.Body<T> body) throws Exception {
        if (answer.result() == null) {
            return shared.transaction().run(body);
        }
        long giveUp = System.nanoTime() + RETRY_FOR.toNanos();
        Transaction transaction = shared.transaction();
        try {
            while (true) {
                try {
                    return transaction.run(body);
                } catch (Exception error) {
                    Fault fault = Fault.of(error);
                    if ((fault != Fault.TRANSIENT && fault != Fault.DOUBTFUL) || System.nanoTime() - giveUp > 0) {
                        throw error;
                    }
                    LOG.warn(about(attempt, Fault.nameOf(error) + "; trying again"));
                }
                shared.callPauses().pauseBriefly();
                transaction = shared.transaction();
            }
        } catch (Error | InterruptedException error) {
            logLoss(attempt, Fault.nameOf(error), redacted(error));
            throw error;
        } catch (Exception error) {
            throw isSuperseded(error) ? error : afterAnswer(attempt, error, transaction.isCommitted());
        }
    }

    /** What to throw for a failure when the bank has acted. */
    private Exception afterAnswer(Attempt<C> attempt, Exception error, boolean stored) {
        if (!stored) {
            logLoss(attempt, Fault.nameOf(error), redacted(error));
        }
        if (Fault.isRetryable(error)) {
            return error;
        }
        // Not as its cause: Spring MVC would pass that to a handler, whose 4xx denies a charge that was made.
        var failure = new IllegalStateException(about(attempt,
            stored ? "the call's result is stored, but a hook of its commit failed"
                : "the call's result could not be stored"));
        failure.addSuppressed(error);
        return failure;
    }

    private static boolean isSuperseded(Exception error) {
        return error instanceof DataAccessException && SUPERSEDED.contains(Fault.sqlState(error));
    }

    private void logLoss(Attempt<C> attempt, String cause, RedactedException error) {
        LOG.error(about(attempt, cause + "; the call had a definite result, which may be lost"), error);
    }

    private String about(Attempt<C> attempt, String text) {
        return plan.operation() + " " + attempt.resourceId() + ": " + text;
    }
}
