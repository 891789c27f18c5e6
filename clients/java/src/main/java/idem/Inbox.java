package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.Array;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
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

    private static final Log LOG = LogFactory.getLog("idem");

    private static final int ATTEMPTS = 5;
    private static final int DOUBTFUL_ATTEMPTS = 20;    // about 15 minutes of backoff
    private static final Duration REQUEUED_FOR = Duration.ofSeconds(1);

    private static final String APPLY = "SELECT inbox_apply(?::text, ?::bytea)";
    private static final String TAKE = "SELECT * FROM inbox_take(?::text)";
    private static final String FAIL = """
        SELECT (1000 * extract(epoch FROM retry_after))::bigint
        FROM inbox_fail(?::text, ?::text, ?::integer, ?::bigint, ?::text, ?::bytea, ?::bytea, ?::bytea, ?::bytea[],
            ?::integer, ?::text[])""";

    /** Without a message, no letter was requeued. Without retryAfter, the message is applied, skipped or dead. */
    private record Outcome(Message message, Duration retryAfter) { }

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
     * Returns when the message's offset may be committed. It waits for a database that is away.
     *
     * @throws Unhandled for a fault of the deployment, or if the application ends
     */
    public void handle(Message message) {
        try {
            Duration pause = retry(message, () -> attempt(message)).retryAfter();
            while (pause != null) {
                database.inboxPauses().pause(pause);
                pause = retry(message, () -> attempt(message)).retryAfter();
            }
        } catch (Exception error) {
            throw giveUp(message, error);
        }
    }

    /** Applies requeued letters, for up to a second. Schedule it every second. It fails like {@link #handle}. */
    public void handleRequeued() {
        long end = System.nanoTime() + REQUEUED_FOR.toNanos();
        try {
            Outcome outcome;
            do {
                outcome = retry(null, () -> attempt(null));
            } while (outcome.message() != null && System.nanoTime() - end < 0);
        } catch (Exception error) {
            throw giveUp(null, error);
        }
    }

    /** Repeats a step for as long as the database is unavailable. */
    private Outcome retry(Message message, Callable<Outcome> step) throws Exception {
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
    private Outcome attempt(Message delivered) throws Exception {
        var current = new AtomicReference<>(delivered);
        Transaction transaction = database.transaction();
        try {
            return Watchdog.run(database, transaction, same -> {
                if (delivered == null) {
                    current.set(take(transaction));
                }
                Message message = current.get();
                if (message != null && isWanted(message, delivered == null) && isNew(transaction, message)) {
                    transaction.perform(() -> effect.apply(message));
                }
                return new Outcome(message, null);
            });
        } catch (Exception error) {
            if (transaction.isCommitted()) {
                LOG.error(about(current.get(), error) + " in a hook of its commit; it is applied");
                return new Outcome(current.get(), null);
            }
            boolean isShutdown = Fault.sqlState(error).startsWith("57P");
            Fault fault = transaction.isLostInCallback() && !isShutdown ? Fault.DOUBTFUL : Fault.of(error);
            Message message = current.get();
            if (message == null || fault == Fault.TRANSIENT || fault == Fault.DEPLOYMENT
                    || error instanceof InterruptedException) {
                if (message != null && delivered == null) {
                    LOG.warn("requeued " + about(message, error));      // the caller does not know which one it is
                }
                throw error;
            }
            return retry(message, () -> count(message, error, fault));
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

    private boolean isWanted(Message message, boolean requeued) {
        if (eventType == null) {
            return true;
        }
        byte[] type = message.header("ce_type");
        if (type == null || type.length == 0) {
            throw new IllegalArgumentException("no ce_type header");
        }
        boolean wanted = Arrays.equals(type, eventType.getBytes(UTF_8));
        if (requeued && !wanted) {      // skipping would settle it as applied
            throw new IllegalArgumentException("the letter has another ce_type");
        }
        return wanted;
    }

    private boolean isNew(Transaction transaction, Message message) {
        boolean isNew = transaction.queryOne(APPLY, (row, n) -> row.getBoolean(1), consumer, message.eventId());
        if (!isNew) {
            LOG.info(message + ": applied before, nothing to do");
        }
        return isNew;
    }

    private Outcome count(Message message, Exception error, Fault fault) throws Exception {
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
        LOG.warn(about(message, error) + (millis == null ? "; dead letter" : "; trying again"));
        return new Outcome(message, millis == null ? null : Duration.ofMillis(millis));
    }

    private static Unhandled giveUp(Message message, Exception error) {
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        LOG.error(about(message, error) + "; giving up");
        return new Unhandled(about(message, error), error);
    }

    private static String about(Message message, Exception error) {
        return (message == null ? "requeued letters" : message) + ": " + Fault.nameOf(error);
    }
}
