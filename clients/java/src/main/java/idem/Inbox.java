package idem;

import static idem.Redaction.redacted;
import static idem.Redaction.safeToLog;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.Array;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * Runs an effect once per event, with retries and dead letters, as docs/consumers.md describes it. Once it is set up,
 * it is thread-safe.
 */
public final class Inbox {
    /** What a message does, in one transaction with its id. */
    @FunctionalInterface
    public interface Effect {
        void apply(Message message) throws Exception;
    }

    /** What has become of a message. */
    public enum Outcome { APPLIED, DUPLICATE, SKIPPED, DEAD }

    private static final Log LOG = LogFactory.getLog("idem");

    private static final int ATTEMPTS = 5;
    private static final int DOUBTFUL_ATTEMPTS = 20;    // about 15 minutes of backoff
    private static final Duration REQUEUED_FOR = Duration.ofSeconds(1);
    private static final String REQUEUED = "requeued letters";

    private static final String APPLY = "SELECT inbox_apply(?::text, ?::bytea)";
    private static final String APPLY_MANY = "SELECT inbox_apply_many(?::text, ?::bytea[])";
    private static final String TAKE = "SELECT * FROM inbox_take(?::text)";
    private static final String FAIL = """
        SELECT (1000 * extract(epoch FROM retry_after))::bigint
        FROM inbox_fail(?::text, ?::text, ?::integer, ?::bigint, ?::text, ?::bytea, ?::bytea, ?::bytea, ?::bytea[],
            ?::integer, ?::text[])""";

    /** Without an outcome, the message is tried again after that time. */
    private record Step(Outcome outcome, Duration retryAfter) { }

    /** The messages of one transaction, and their outcomes as far as it got. */
    private static final class Batch {
        private final Transaction transaction;
        private final List<Message> messages;
        private final List<Outcome> outcomes = new ArrayList<>();

        Batch(Transaction transaction, List<Message> messages) {
            this.transaction = transaction;
            this.messages = new ArrayList<>(messages);
        }

        List<Message> applied() {
            return IntStream.range(0, outcomes.size()).filter(n -> outcomes.get(n) == Outcome.APPLIED)
                .mapToObj(messages::get).toList();
        }

        /** What the log calls it. */
        Object subject() {
            return messages.isEmpty() ? REQUEUED : messages.get(0);
        }
    }

    private final SharedState shared;
    private final String consumer;
    private final Effect effect;
    private String eventType;
    private int maxAttempts = ATTEMPTS;
    private List<String> mask = List.of();

    Inbox(SharedState shared, String consumer, Effect effect) {
        this.shared = shared;
        this.consumer = consumer;
        this.effect = effect;
    }

    /** Skips events of another ce_type. One without any becomes a dead letter. */
    public Inbox eventType(String type) {
        eventType = type;
        return this;
    }

    /** How many failures make a dead letter; by default 5. */
    public Inbox maxAttempts(int attempts) {
        maxAttempts = attempts;
        return this;
    }

    /** The JSON members and headers whose values a dead letter must not keep. */
    public Inbox mask(String... names) {
        mask = List.of(names);
        return this;
    }

    /**
     * For a listener: returns only when the record's offset may be committed, and waits out every fault until then.
     * So no error handler can skip the record. If the application stops meanwhile, an Error stops the container.
     * The package takes this inbox's requeued letters on a thread of its own.
     */
    public void consume(ConsumerRecord<?, ?> record) {
        consume(List.of(record));
    }

    /** Like {@link #consume(ConsumerRecord)}, for a batch listener. It applies them like {@link #handleBatch}. */
    public void consume(List<? extends ConsumerRecord<?, ?>> records) {
        shared.requeuedLetters().takeFor(consumer, this);
        Listeners.waitOutFaults(shared, () -> applyAll(records.stream().map(Message::convert).toList()));
    }

    /**
     * Returns when the message's offset may be committed. It waits for a database that is away.
     *
     * @throws Unhandled for a fault of the deployment, or if the application ends
     */
    public void handle(Message message) {
        handleBatch(List.of(message));
    }

    /** Like {@link #handle} for each message, but in one transaction unless that fails. */
    public List<Outcome> handleBatch(List<Message> messages) {
        shared.requeuedLetters().leaveToApplication(consumer);
        try {
            return applyAll(messages);
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    /** Applies requeued letters, for up to a second. Schedule it every second. It fails like {@link #handle}. */
    public void handleRequeued() {
        shared.requeuedLetters().leaveToApplication(consumer);
        try {
            applyRequeued();
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    void applyRequeued() {
        long end = System.nanoTime() + REQUEUED_FOR.toNanos();
        try {
            boolean found;
            do {
                found = retry(REQUEUED, this::stepRequeued);
            } while (found && System.nanoTime() - end < 0);
        } catch (Exception error) {
            throw new Unhandled(about(REQUEUED, error), error);
        }
    }

    private List<Outcome> applyAll(List<Message> messages) {
        List<Outcome> together = messages.size() > 1 ? applyTogether(messages) : List.of();
        return together.isEmpty() ? messages.stream().map(this::applyAlone).toList() : together;
    }

    /** Empty if the batch has failed. */
    private List<Outcome> applyTogether(List<Message> messages) {
        var batch = new Batch(shared.transaction(), messages);
        try {
            return Watchdog.run(shared, batch.transaction, same -> apply(batch));
        } catch (Exception error) {
            if (isAppliedDespite(error, batch)) {
                return batch.outcomes;
            }
            if (batch.transaction.isCommittedEarly() || error instanceof InterruptedException) {
                throw new Unhandled(about(batch.subject(), error), error);
            }
            LOG.warn(about(batch.subject(), error) + " in its batch; going on one by one");
            return List.of();
        }
    }

    private Outcome applyAlone(Message message) {
        try {
            Step step = retry(message, () -> step(message));
            while (step.outcome() == null) {
                shared.inboxPauses().pause(step.retryAfter());
                step = retry(message, () -> step(message));
            }
            return step.outcome();
        } catch (Exception error) {
            throw new Unhandled(about(message, error), error);
        }
    }

    /** Repeats a step for as long as the database is unavailable. The subject is for the log. */
    private <T> T retry(Object subject, Callable<T> step) throws Exception {
        while (true) {
            try {
                return step.call();
            } catch (Exception error) {
                if (!Fault.isRetryable(error)) {
                    throw error;
                }
                LOG.warn(about(subject, error) + "; trying again");
            }
            shared.inboxPauses().pauseBriefly();
        }
    }

    /** Tries a delivered message once. Throws the faults that don't count. */
    private Step step(Message message) throws Exception {
        var batch = new Batch(shared.transaction(), List.of(message));
        try {
            return new Step(Watchdog.run(shared, batch.transaction, same -> apply(batch)).get(0), null);
        } catch (Exception error) {
            if (isAppliedDespite(error, batch)) {
                return new Step(Outcome.APPLIED, null);
            }
            if (!counts(error, batch.transaction)) {
                throw error;
            }
            return fail(message, error, batch.transaction);
        }
    }

    /** Tries a requeued letter once, and tells whether there was one. Throws the faults that don't count. */
    private boolean stepRequeued() throws Exception {
        var batch = new Batch(shared.transaction(), List.of());
        try {
            Watchdog.run(shared, batch.transaction, transaction -> {
                batch.messages.addAll(transaction.query(TAKE, (row, n) -> letterOf(row), consumer));
                if (!batch.messages.stream().allMatch(this::isWanted)) {    // skipping would settle it as applied
                    throw safeToLog(new IllegalArgumentException("the letter has another ce_type"));
                }
                return apply(batch);
            });
        } catch (Exception error) {
            if (!isAppliedDespite(error, batch)) {
                failRequeued(batch, error);
            }
        }
        return !batch.messages.isEmpty();
    }

    private void failRequeued(Batch batch, Exception error) throws Exception {
        if (batch.messages.isEmpty()) {
            throw error;
        }
        if (!counts(error, batch.transaction)) {
            LOG.warn("requeued " + about(batch.subject(), error));      // the caller does not know which one it is
            throw error;
        }
        fail(batch.messages.get(0), error, batch.transaction);
    }

    /** Stores the ids, notes the outcomes, and runs the effects. */
    private List<Outcome> apply(Batch batch) throws Exception {
        List<Message> wanted = batch.messages.stream().filter(this::isWanted).toList();
        Iterator<Boolean> areNew = record(batch.transaction, wanted).iterator();
        for (Message message : batch.messages) {
            if (!isWanted(message)) {
                batch.outcomes.add(Outcome.SKIPPED);
            } else if (areNew.next()) {
                batch.outcomes.add(Outcome.APPLIED);
            } else {
                LOG.info(message + ": applied before, nothing to do");
                batch.outcomes.add(Outcome.DUPLICATE);
            }
        }
        for (Message message : batch.applied()) {
            batch.transaction.performAfresh(() -> shared.tracing().apply(consumer, message, effect));
        }
        return batch.outcomes;
    }

    /**
     * Deals with the two failures that come after a commit. If a hook has failed, the batch is applied. If an effect
     * ran COMMIT, it is not, and its messages get letters.
     */
    private boolean isAppliedDespite(Exception error, Batch batch) {
        if (batch.transaction.isCommitted()) {
            String applied = batch.messages.size() > 1 ? "its batch is applied" : "it is applied";
            LOG.error(about(batch.subject(), error) + " in a hook of its commit; " + applied, redacted(error));
            shared.callErrorHook(error);
            return true;
        }
        if (batch.transaction.isCommittedEarly()) {
            keepLetters(batch.applied(), error);
        }
        return false;
    }

    /** An effect has committed their ids, so no redelivery would show that effects are missing. */
    private void keepLetters(List<Message> messages, Exception error) {
        try {
            for (Message message : messages) {
                retry(message, () -> count(message, error, Fault.MALFORMED));
            }
        } catch (Exception another) {
            LOG.error("check " + messages + ", which got no letters: " + Fault.nameOf(another));
        }
    }

    private static Fault classify(Exception error, Transaction transaction) {
        boolean isShutdown = Fault.sqlState(error).startsWith("57P");
        return transaction.isLostInCallback() && !isShutdown ? Fault.DOUBTFUL : Fault.of(error);
    }

    /** Whether a failure brings its message closer to a dead letter. */
    private static boolean counts(Exception error, Transaction transaction) {
        Fault fault = classify(error, transaction);
        return fault != Fault.TRANSIENT && fault != Fault.DEPLOYMENT && !(error instanceof InterruptedException);
    }

    private Step fail(Message message, Exception error, Transaction transaction) throws Exception {
        shared.callErrorHook(error);
        return retry(message, () -> count(message, error, classify(error, transaction)));
    }

    private static Message letterOf(ResultSet row) throws SQLException {
        Array headers = row.getArray(7);
        return new Message(row.getString(1), row.getInt(2), row.getLong(3), row.getBytes(4), row.getBytes(5),
            row.getBytes(6), headers == null ? List.of() : Arrays.asList((byte[][]) headers.getArray()));
    }

    private boolean isWanted(Message message) {
        if (eventType == null) {
            return true;
        }
        byte[] type = message.header("ce_type");
        if (type == null || type.length == 0) {
            throw safeToLog(new IllegalArgumentException("no ce_type header"));
        }
        return Arrays.equals(type, eventType.getBytes(UTF_8));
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

    private Step count(Message message, Exception error, Fault fault) throws Exception {
        int limit = switch (fault) {
            case MALFORMED -> 1;
            case DOUBTFUL -> Math.max(maxAttempts, DOUBTFUL_ATTEMPTS);
            default -> maxAttempts;
        };
        String reason = Fault.nameOf(error) + ": " + String.valueOf(error.getMessage()).replace("\0", "");
        Long millis = Watchdog.run(shared, shared.transaction(), transaction -> transaction.queryOne(
            FAIL, (row, n) -> row.getObject(1, Long.class), consumer, message.topic(), message.partition(),
            message.offset(), reason, message.eventId(), message.key(), message.value(),
            message.headers().toArray(byte[][]::new), limit, mask.toArray(String[]::new)));
        LOG.warn(about(message, error) + (millis == null ? "; dead letter" : "; trying again"), redacted(error));
        return millis == null ? new Step(Outcome.DEAD, null) : new Step(null, Duration.ofMillis(millis));
    }

    private static Unhandled giveUp(Unhandled error) {
        if (error.getCause() instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        LOG.error(error.getMessage() + "; giving up", redacted(error));
        return error;
    }

    private static String about(Object subject, Exception error) {
        return subject + ": " + Fault.nameOf(error);
    }
}
