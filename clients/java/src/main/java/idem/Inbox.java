package idem;

import static idem.Redaction.redacted;

import java.util.List;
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

    /** Finds a message's id: bytes, a String, a UUID or an integer, or null if it has none. */
    @FunctionalInterface
    public interface EventId {
        Object find(Message message) throws Exception;
    }

    /** What has become of a message. */
    public enum Outcome { APPLIED, DUPLICATE, SKIPPED, DEAD }

    private static final Log LOG = LogFactory.getLog("idem");

    private static final int ATTEMPTS = 5;

    private final SharedState shared;
    private final String consumer;
    private final ConsumerMonitor monitor;
    private Handlers handlers;
    private EventId eventId;
    private boolean ordered;
    private int maxAttempts = ATTEMPTS;
    private List<String> mask = List.of();

    Inbox(SharedState shared, String consumer, Handlers handlers) {
        this.shared = shared;
        this.consumer = consumer;
        this.handlers = handlers;
        monitor = shared.monitors().of(name());
    }

    /** Skips events of another ce_type. One without any becomes a dead letter. */
    public Inbox eventType(String type) {
        handlers = handlers.limitedTo(type);
        return this;
    }

    /** For a producer that does not put the id in ce_id. An exception counts like one of the effect. */
    public Inbox eventId(EventId function) {
        eventId = function;
        return this;
    }

    /** Whether a message is held while its topic and key have an open letter; by default it is not. */
    public Inbox ordered(boolean value) {
        ordered = value;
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
     * A requeued letter passes through the same listener, on a thread of the package.
     */
    public void consume(ConsumerRecord<?, ?> record) {
        consume(List.of(record));
    }

    /** Like {@link #consume(ConsumerRecord)}, for a batch listener. It applies them like {@link #handleBatch}. */
    public void consume(List<? extends ConsumerRecord<?, ?>> records) {
        LetterRoute.current().orElseGet(shared.requeuedLetters()::directRoute).noteUse(this, records);
        List<? extends ConsumerRecord<?, ?>> others = LetterDelivery.applyIfAmong(records, this);
        // A poll loop that calls handleRequeued can't do so while it waits here.
        boolean takesLetters =
            LetterRoute.current().isEmpty() && shared.requeuedLetters().isLeftToApplication(consumer);
        Listeners.waitOutFaults(name(), progress ->
            steps(progress, takesLetters).applyAll(others.stream().map(Message::convert).toList()));
    }

    /** What the listeners that consume under this name are doing. Any thread may call it, and it never waits. */
    public ConsumerStatus status() {
        return monitor.status();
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
        shared.requeuedLetters().noteHandle(consumer);
        try {
            return steps(Progress.ofHandle(shared), true).applyAll(messages);
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    /**
     * Applies requeued letters, for up to a second. Schedule it every second. It fails like {@link #handle}. From its
     * first call on, the package takes no letters of this name by itself.
     */
    public void handleRequeued() {
        shared.requeuedLetters().leaveToApplication(consumer);
        InboxSteps steps = steps(Progress.ofHandle(shared), true);
        try {
            if (ordered) {      // a held message must come back with the id that its record had
                steps.applyOwnLetters(null);
            } else {
                RequeuedLetters.repeatForOneTurn(() ->
                    steps.applyRequeued(transaction -> LetterQueue.takeAny(transaction, consumer)));
            }
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    InboxName name() {
        return new InboxName(shared, consumer);
    }

    InboxSteps steps(Progress progress, boolean takesLettersItself) {
        var plan = new InboxPlan(consumer, handlers, eventId, ordered, maxAttempts, mask);
        return new InboxSteps(shared, plan, progress, takesLettersItself);
    }

    boolean skips(Message message) {
        return handlers.skips(message);
    }

    /** Whether it has another effect for the same events. */
    boolean conflictsWith(Inbox other) {
        return hasTypeOf(other) && !handlers.equals(other.handlers);
    }

    boolean hasTypeOf(Inbox other) {
        return handlers.byType().keySet().equals(other.handlers.byType().keySet());
    }

    private static Unhandled giveUp(Unhandled error) {
        if (error.getCause() instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        LOG.error(error.getMessage() + "; giving up", redacted(error));
        return error;
    }
}
