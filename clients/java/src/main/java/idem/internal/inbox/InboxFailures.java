package idem.internal.inbox;

import static idem.internal.common.Redaction.redacted;

import idem.Message;
import idem.internal.common.Fault;
import idem.internal.transactions.SharedState;
import idem.internal.transactions.Transaction;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Counts the attempts of a message that fails, the last of which makes a dead letter. */
final class InboxFailures {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final int DOUBTFUL_ATTEMPTS = 20;    // about 15 minutes of backoff
    private static final String FAIL = """
        (1000 * extract(epoch FROM (inbox_fail(?::text, ?::text, ?::integer, ?::bigint, ?::text, ?::bytea, ?::bytea,
            ?::bytea, ?::bytea[], ?::integer, ?::text[])).retry_after))::bigint""";

    private final SharedState shared;
    private final Progress progress;
    private final InboxPlan plan;

    InboxFailures(SharedState shared, Progress progress, InboxPlan plan) {
        this.shared = shared;
        this.progress = progress;
        this.plan = plan;
    }

    /**
     * Deals with the two failures that come after a commit. If a hook has failed, the batch is applied. If an effect
     * ran COMMIT, it is not, and its messages get letters.
     */
    boolean isAppliedDespite(Exception error, Batch batch) {
        if (batch.transaction().isCommitted()) {
            reportHook(batch.subject(), batch.messages().size() > 1 ? "its batch is applied" : "it is applied", error);
            return true;
        }
        if (batch.transaction().isCommittedEarly()) {
            keepLetters(batch.applied(), error);
        }
        return false;
    }

    void reportHook(Object subject, String result, Exception error) {
        LOG.error(about(subject, error) + " in a hook of its commit; " + result, redacted(error));
        shared.callErrorHook(error);
    }

    /** An effect has committed their ids, so no redelivery would show that effects are missing. */
    private void keepLetters(List<Message> messages, Exception error) {
        try {
            for (Message message : messages) {
                var waits = new LockWaits(shared, false, Caller.WITHOUT_DUTIES);
                progress.retry(message, () -> count(message, error, Fault.MALFORMED, waits));
            }
        } catch (Exception another) {
            LOG.error("check " + messages + ", which got no dead letters: " + Fault.nameOf(another));
        }
    }

    private static Fault classify(Exception error, Transaction transaction) {
        boolean isShutdown = Fault.sqlState(error).startsWith("57P");
        return transaction.isLostInCallback() && !isShutdown ? Fault.DOUBTFUL : Fault.of(error);
    }

    /** Whether a failure brings its message closer to a dead letter. */
    static boolean counts(Exception error, Transaction transaction) {
        Fault fault = classify(error, transaction);
        return fault != Fault.TRANSIENT && fault != Fault.DEPLOYMENT && !(error instanceof InterruptedException);
    }

    /** Counts an attempt. Returns the time until the next one, or nothing for a dead letter. */
    Optional<Duration> fail(Message message, Exception error, Transaction transaction) throws Exception {
        shared.callErrorHook(error);
        Fault fault = classify(error, transaction);
        return progress.retry(message, () -> count(message, error, fault, progress.lockWaits()));
    }

    private Optional<Duration> count(Message message, Exception error, Fault fault, LockWaits waits) throws Exception {
        int limit = switch (fault) {
            case MALFORMED -> 1;
            case DOUBTFUL -> Math.max(plan.maxAttempts(), DOUBTFUL_ATTEMPTS);
            default -> plan.maxAttempts();
        };
        String reason = Fault.nameOf(error) + ": " + String.valueOf(error.getMessage()).replace("\0", "");
        Long millis = progress.run(shared.transaction(), transaction -> waits.selectFirst(transaction, FAIL,
            (row, _) -> row.getObject(LockWaits.ANSWER, Long.class), plan.consumer(), message.topic(),
            message.partition(), message.offset(), reason, message.eventId(), message.key(), message.value(),
            message.headers().toArray(byte[][]::new), limit, plan.mask().toArray(String[]::new)));
        LOG.warn(about(message, error) + (millis == null ? "; dead letter" : "; trying again"), redacted(error));
        return Optional.ofNullable(millis).map(Duration::ofMillis);
    }

    static String about(Object subject, Exception error) {
        return subject + ": " + Fault.nameOf(error);
    }
}
