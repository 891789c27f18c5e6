package idem;

import static idem.InboxFailures.about;
import static idem.InboxFailures.counts;
import static idem.Redaction.safeToLog;
import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Inbox.Outcome;
import java.time.Duration;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The transactions in which an inbox applies messages and requeued letters. */
final class InboxSteps {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final String APPLY = "SELECT inbox_apply(?::text, ?::bytea)";
    private static final String APPLY_MANY = "SELECT inbox_apply_many(?::text, ?::bytea[])";

    /** Without an outcome, the message is tried again after that time. */
    private record Step(Outcome outcome, Duration retryAfter) { }

    private final SharedState shared;
    private final String consumer;
    private final Inbox.Effect effect;
    private final String eventType;
    private final InboxFailures failures;

    InboxSteps(SharedState shared, String consumer, Inbox.Effect effect, String eventType, InboxFailures failures) {
        this.shared = shared;
        this.consumer = consumer;
        this.effect = effect;
        this.eventType = eventType;
        this.failures = failures;
    }

    /** Gives one attempt to the letter that is taken, and tells whether there was one. */
    boolean applyRequeued(Transaction.Body<List<Message>> take) {
        try {
            return failures.retry(Batch.REQUEUED, () -> stepRequeued(take));
        } catch (Exception error) {
            throw new Unhandled(about(Batch.REQUEUED, error), error);
        }
    }

    List<Outcome> applyAll(List<Message> messages) {
        List<Outcome> together = messages.size() > 1 ? applyTogether(messages) : List.of();
        return together.isEmpty() ? messages.stream().map(this::applyAlone).toList() : together;
    }

    /** Empty if the batch has failed. */
    private List<Outcome> applyTogether(List<Message> messages) {
        var batch = new Batch(shared.transaction(), messages);
        try {
            return Watchdog.run(shared, batch.transaction(), same -> apply(batch));
        } catch (Exception error) {
            if (failures.isAppliedDespite(error, batch)) {
                return batch.outcomes();
            }
            if (batch.transaction().isCommittedEarly() || error instanceof InterruptedException) {
                throw new Unhandled(about(batch.subject(), error), error);
            }
            LOG.warn(about(batch.subject(), error) + " in its batch; going on one by one");
            return List.of();
        }
    }

    private Outcome applyAlone(Message message) {
        try {
            Step step = failures.retry(message, () -> step(message));
            while (step.outcome() == null) {
                shared.inboxPauses().pause(step.retryAfter());
                step = failures.retry(message, () -> step(message));
            }
            return step.outcome();
        } catch (Exception error) {
            throw new Unhandled(about(message, error), error);
        }
    }

    /** Tries a delivered message once. Throws the faults that don't count. */
    private Step step(Message message) throws Exception {
        var batch = new Batch(shared.transaction(), List.of(message));
        try {
            return new Step(Watchdog.run(shared, batch.transaction(), same -> apply(batch)).get(0), null);
        } catch (Exception error) {
            if (failures.isAppliedDespite(error, batch)) {
                return new Step(Outcome.APPLIED, null);
            }
            if (!counts(error, batch.transaction())) {
                throw error;
            }
            return failures.fail(message, error, batch.transaction())
                .map(backoff -> new Step(null, backoff)).orElse(new Step(Outcome.DEAD, null));
        }
    }

    /** Tries a requeued letter once, and tells whether there was one. Throws the faults that don't count. */
    private boolean stepRequeued(Transaction.Body<List<Message>> take) throws Exception {
        var batch = new Batch(shared.transaction(), List.of());
        try {
            Watchdog.run(shared, batch.transaction(), transaction -> {
                batch.messages().addAll(take.run(transaction));
                if (!batch.messages().stream().allMatch(this::isWanted)) {    // skipping would settle it as applied
                    throw safeToLog(new IllegalArgumentException("the letter has another ce_type"));
                }
                return apply(batch);
            });
        } catch (Exception error) {
            if (!failures.isAppliedDespite(error, batch)) {
                failRequeued(batch, error);
            }
        }
        return !batch.messages().isEmpty();
    }

    private void failRequeued(Batch batch, Exception error) throws Exception {
        if (batch.messages().isEmpty()) {
            throw error;
        }
        if (!counts(error, batch.transaction())) {
            LOG.warn("requeued " + about(batch.subject(), error));      // the caller does not know which one it is
            throw error;
        }
        failures.fail(batch.messages().get(0), error, batch.transaction());
    }

    /** Stores the ids, notes the outcomes, and runs the effects. */
    private List<Outcome> apply(Batch batch) throws Exception {
        List<Message> wanted = batch.messages().stream().filter(this::isWanted).toList();
        Iterator<Boolean> areNew = record(batch.transaction(), wanted).iterator();
        for (Message message : batch.messages()) {
            if (!isWanted(message)) {
                batch.outcomes().add(Outcome.SKIPPED);
            } else if (areNew.next()) {
                batch.outcomes().add(Outcome.APPLIED);
            } else {
                LOG.info(message + ": applied before, nothing to do");
                batch.outcomes().add(Outcome.DUPLICATE);
            }
        }
        var hooks = new CommitHooks((message, error) -> failures.reportHook(message, "it is applied", error));
        for (Message message : batch.applied()) {
            batch.transaction().performAfresh(() -> shared.tracing().apply(consumer, message, effect));
            if (wanted.size() > 1) {
                hooks.assignNewOnesTo(message);
            }
        }
        return batch.outcomes();
    }

    /** A message without a ce_type is not skipped: it fails. */
    boolean skips(Message message) {
        return hasType(message) && !isWanted(message);
    }

    private boolean isWanted(Message message) {
        if (eventType == null) {
            return true;
        }
        if (!hasType(message)) {
            throw safeToLog(new IllegalArgumentException("no ce_type header"));
        }
        return Arrays.equals(message.header("ce_type"), eventType.getBytes(UTF_8));
    }

    private static boolean hasType(Message message) {
        byte[] type = message.header("ce_type");
        return type != null && type.length > 0;
    }

    /** Stores their ids, and tells which are new. */
    private List<Boolean> record(Transaction transaction, List<Message> messages) {
        return switch (messages.size()) {
            case 0 -> List.of();
            case 1 -> transaction.query(APPLY, (row, n) -> row.getBoolean(1), consumer, messages.get(0).eventId());
            default -> transaction.queryOne(APPLY_MANY, (row, n) -> List.of((Boolean[]) row.getArray(1).getArray()),
                consumer, messages.stream().map(Message::eventId).toArray(byte[][]::new));
        };
    }
}
