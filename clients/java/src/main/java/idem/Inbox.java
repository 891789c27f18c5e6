package idem;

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
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.dao.support.DataAccessUtils;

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

    private static final String APPLY = "SELECT inbox_apply(?::text, ?::bytea)";
    private static final String APPLY_MANY = "SELECT inbox_apply_many(?::text, ?::bytea[])";
    private static final String TAKE = "SELECT * FROM inbox_take(?::text)";
    private static final String FAIL = """
        SELECT (1000 * extract(epoch FROM retry_after))::bigint
        FROM inbox_fail(?::text, ?::text, ?::integer, ?::bigint, ?::text, ?::bytea, ?::bytea, ?::bytea, ?::bytea[],
            ?::integer, ?::text[])""";

    /** Without a message, no letter was requeued. Without an outcome, the message is tried again after that time. */
    private record Step(Message message, Outcome outcome, Duration retryAfter) { }

    private final Database database;
    private final String consumer;
    private final Effect effect;
    private String eventType;
    private int maxAttempts = ATTEMPTS;
    private List<String> mask = List.of();

    Inbox(Database database, String consumer, Effect effect) {
        this.database = database;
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
        database.requeuedLetters().takeFor(consumer, this);
        Listeners.waitOutFaults(database, () -> applyAll(records.stream().map(Message::convert).toList()));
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
        database.requeuedLetters().leaveToApplication(consumer);
        try {
            return applyAll(messages);
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    /** Applies requeued letters, for up to a second. Schedule it every second. It fails like {@link #handle}. */
    public void handleRequeued() {
        database.requeuedLetters().leaveToApplication(consumer);
        try {
            applyRequeued();
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    void applyRequeued() {
        long end = System.nanoTime() + REQUEUED_FOR.toNanos();
        try {
            Step step;
            do {
                step = retry(null, () -> attempt(null));
            } while (step.message() != null && System.nanoTime() - end < 0);
        } catch (Exception error) {
            throw new Unhandled(about(null, error), error);
        }
    }

    private List<Outcome> applyAll(List<Message> messages) {
        List<Outcome> together = messages.size() > 1 ? applyTogether(messages) : List.of();
        return together.isEmpty() ? messages.stream().map(this::applyAlone).toList() : together;
    }

    /** Empty if the batch has failed. */
    private List<Outcome> applyTogether(List<Message> messages) {
        List<Outcome> outcomes = new ArrayList<>();
        Transaction transaction = database.transaction();
        try {
            return Watchdog.run(database, transaction, same -> apply(transaction, messages, outcomes));
        } catch (Exception error) {
            if (transaction.isCommitted()) {
                LOG.error(about(messages.get(0), error) + " in a hook of its commit; its batch is applied",
                    Origin.of(error));
                database.passOn(error);
                return outcomes;
            }
            if (transaction.isCommittedEarly()) {
                keepLetters(messages, outcomes, error);
            }
            if (transaction.isCommittedEarly() || error instanceof InterruptedException) {
                throw new Unhandled(about(messages.get(0), error), error);
            }
            LOG.warn(about(messages.get(0), error) + " in its batch; going on one by one");
            return List.of();
        }
    }

    private Outcome applyAlone(Message message) {
        try {
            Step step = retry(message, () -> attempt(message));
            while (step.outcome() == null) {
                database.inboxPauses().pause(step.retryAfter());
                step = retry(message, () -> attempt(message));
            }
            return step.outcome();
        } catch (Exception error) {
            throw new Unhandled(about(message, error), error);
        }
    }

    /** Repeats a step for as long as the database is unavailable. */
    private Step retry(Message message, Callable<Step> step) throws Exception {
        while (true) {
            try {
                return step.call();
            } catch (Exception error) {
                if (!Fault.isRetryable(error)) {
                    throw error;
                }
                LOG.warn(about(message, error) + "; trying again");
            }
            database.inboxPauses().pauseBriefly();
        }
    }

    /** Tries that message, or else a requeued letter. Throws the faults that don't count. */
    private Step attempt(Message delivered) throws Exception {
        var current = new AtomicReference<>(delivered);
        List<Outcome> outcomes = new ArrayList<>();
        Transaction transaction = database.transaction();
        try {
            return Watchdog.run(database, transaction, same -> {
                if (delivered == null) {
                    current.set(take(transaction));
                }
                Message message = current.get();
                if (message == null) {
                    return new Step(null, null, null);
                }
                if (delivered == null && !isWanted(message)) {      // skipping would settle it as applied
                    throw new IllegalArgumentException("the letter has another ce_type");
                }
                return new Step(message, apply(transaction, List.of(message), outcomes).get(0), null);
            });
        } catch (Exception error) {
            Message message = current.get();
            if (transaction.isCommitted()) {
                LOG.error(about(message, error) + " in a hook of its commit; it is applied", Origin.of(error));
                database.passOn(error);
                return new Step(message, Outcome.APPLIED, null);
            }
            if (transaction.isCommittedEarly()) {
                keepLetters(List.of(message), outcomes, error);
            }
            boolean isShutdown = Fault.sqlState(error).startsWith("57P");
            Fault fault = transaction.isLostInCallback() && !isShutdown ? Fault.DOUBTFUL : Fault.of(error);
            if (message == null || fault == Fault.TRANSIENT || fault == Fault.DEPLOYMENT
                    || error instanceof InterruptedException) {
                if (message != null && delivered == null) {
                    LOG.warn("requeued " + about(message, error));      // the caller does not know which one it is
                }
                throw error;
            }
            database.passOn(error);
            return retry(message, () -> count(message, error, fault));
        }
    }

    /** Stores the ids, adds the outcomes to that list, and runs the effects. */
    private List<Outcome> apply(Transaction transaction, List<Message> messages, List<Outcome> outcomes)
            throws Exception {
        Iterator<Boolean> areNew = record(transaction, messages.stream().filter(this::isWanted).toList()).iterator();
        for (Message message : messages) {
            if (!isWanted(message)) {
                outcomes.add(Outcome.SKIPPED);
            } else if (areNew.next()) {
                outcomes.add(Outcome.APPLIED);
            } else {
                LOG.info(message + ": applied before, nothing to do");
                outcomes.add(Outcome.DUPLICATE);
            }
        }
        for (Message message : applied(messages, outcomes)) {
            transaction.performAfresh(() -> database.tracing().apply(consumer, message, effect));
        }
        return outcomes;
    }

    private static List<Message> applied(List<Message> messages, List<Outcome> outcomes) {
        return IntStream.range(0, outcomes.size()).filter(n -> outcomes.get(n) == Outcome.APPLIED)
            .mapToObj(messages::get).toList();
    }

    /** An effect has committed their ids, so no redelivery would show that effects are missing. */
    private void keepLetters(List<Message> messages, List<Outcome> outcomes, Exception error) {
        try {
            for (Message message : applied(messages, outcomes)) {
                retry(message, () -> count(message, error, Fault.MALFORMED));
            }
        } catch (Exception another) {
            LOG.error("check " + applied(messages, outcomes) + ", which got no letters: " + Fault.nameOf(another));
        }
    }

    private Message take(Transaction transaction) {
        return DataAccessUtils.singleResult(transaction.query(TAKE, (row, n) -> letterOf(row), consumer));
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
            throw new IllegalArgumentException("no ce_type header");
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
        Long millis = Watchdog.run(database, database.transaction(), transaction -> transaction.queryOne(
            FAIL, (row, n) -> row.getObject(1, Long.class), consumer, message.topic(), message.partition(),
            message.offset(), reason, message.eventId(), message.key(), message.value(),
            message.headers().toArray(byte[][]::new), limit, mask.toArray(String[]::new)));
        LOG.warn(about(message, error) + (millis == null ? "; dead letter" : "; trying again"), Origin.of(error));
        return millis == null
            ? new Step(message, Outcome.DEAD, null)
            : new Step(message, null, Duration.ofMillis(millis));
    }

    private static Unhandled giveUp(Unhandled error) {
        if (error.getCause() instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        LOG.error(error.getMessage() + "; giving up", Origin.of(error));
        return error;
    }

    private static String about(Message message, Exception error) {
        return (message == null ? "requeued letters" : message) + ": " + Fault.nameOf(error);
    }
}
