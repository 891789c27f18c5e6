package idem;

import static idem.internal.common.Redaction.redacted;

import idem.internal.inbox.ConsumerMonitor;
import idem.internal.inbox.ConsumerMonitors;
import idem.internal.inbox.Handlers;
import idem.internal.inbox.InboxCore;
import idem.internal.inbox.InboxName;
import idem.internal.inbox.InboxSteps;
import idem.internal.inbox.LetterQueue;
import idem.internal.inbox.Progress;
import idem.internal.listener.LetterRoute;
import idem.internal.listener.Listeners;
import idem.internal.listener.RequeuedLetters;
import idem.internal.transactions.SharedState;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * Applies each event once, however often Kafka delivers it. For each message, the inbox opens a transaction, stores the
 * event's id, and runs your handler if the id is new. That handler is called the {@link Effect effect}.
 *
 * <pre>{@code
 * Inbox inbox = idem.inboxByType("warehouse", Map.of(
 *         "order-placed", message -> parcels.pack(message.value()),
 *         "order-cancelled", message -> parcels.unpack(message.value())))
 *     .ignoredTypes("test").ordered(true);
 * }</pre>
 *
 * <p>Pass the inbox to an {@link InboxConsumer}, which reads Kafka. Alternatively, call
 * {@link #consume(ConsumerRecord) consume} in a {@code @KafkaListener}, or {@link #handle handle} in a poll loop of
 * your own. Tests use {@link Testing}. Set the options first. After that, the inbox is thread-safe.
 *
 * <p>A message that keeps failing becomes a dead letter: it is stored with its error in the table
 * {@code idem.dead_letter}, and its partition moves on. Once the cause is fixed, an operator can requeue it with the
 * SQL function {@code inbox_requeue}, and the consumer tries it again. What happens after an exception depends on its
 * likely cause:
 * <ul>
 * <li>An outage of the database or a deadlock is retried without limit.
 * <li>A configuration error, such as a missing table or privilege, would fail every message, so it makes no dead
 *     letter. A consumer logs it and retries until it is repaired, and {@code handle} throws {@link Unhandled}.
 * <li>A malformed message becomes a dead letter at once. That is assumed for an {@code IllegalArgumentException}, a
 *     {@code DateTimeException}, input that Jackson or Protobuf can't parse, and SQLSTATE class 22.
 * <li>A timeout, an {@code IOException}, an error of Spring's HTTP clients, Kafka's {@code RetriableException} or a
 *     failed optimistic lock gets at least 20 attempts, which take about 15 minutes.
 * <li>Any other exception gets {@link #maxAttempts maxAttempts}, by default 5.
 * </ul>
 */
public final class Inbox {
    /**
     * The handler of an inbox, which writes what an event does to your tables. In Kotlin, write each one in a map as
     * <code>Inbox.Effect { message -&gt; ... }</code>.
     */
    @FunctionalInterface
    public interface Effect {
        /**
         * Applies a message, in the transaction that stores its event's id. It may run several times, but commits only
         * once. So don't commit here, and use {@link Call#schedule(Object, Object, Object) Call.schedule} for anything
         * that a rollback can't undo, such as an SMS.
         *
         * @param message the message, whose key and value are bytes. Either may be null
         * @throws Exception to roll back. The message is retried, and in the end stored as a dead letter. Throw an
         *     {@code IllegalArgumentException} for a malformed message, which is not retried
         */
        void apply(Message message) throws Exception;
    }

    /** A function that finds the id of an event, for {@link Inbox#eventId Inbox.eventId}. */
    @FunctionalInterface
    public interface EventId {
        /**
         * Returns the id by which duplicates are recognized. It must be the same for each copy of an event.
         *
         * @param message the message as it was received
         * @return the id as bytes, a {@code String}, a {@code UUID} or an integer, or null if there is none, which
         *     makes the message a dead letter
         * @throws Exception if it fails, which counts like an exception of the inbox's handler
         */
        Object find(Message message) throws Exception;
    }

    /** What has become of a message in {@link Inbox#handleBatch}. In each case, its offset may be committed. */
    public enum Outcome {
        /** The handler has run, and its transaction has committed. */
        APPLIED,
        /** The event had been applied before, so the handler did not run. */
        DUPLICATE,
        /** The inbox has no handler for the event's type, and ignores it. */
        SKIPPED,
        /**
         * The message is stored as a dead letter in {@code idem.dead_letter}, because it has failed, or because it is
         * held behind an earlier one with {@link Inbox#ordered Inbox.ordered}.
         */
        DEAD
    }

    private static final Log LOG = LogFactory.getLog("idem");

    private final SharedState shared;
    private final String consumer;
    private final InboxCore core;
    private final ConsumerMonitor monitor;

    Inbox(SharedState shared, String consumer, Handlers handlers) {
        this.shared = shared;
        this.consumer = consumer;
        core = new InboxCore(new InboxName(shared, consumer), handlers);
        monitor = ConsumerMonitors.of(shared).monitorOf(core.name());
    }

    /**
     * Limits an inbox from {@link Idem#inbox Idem.inbox} to one event type. Events of other types are skipped, unless
     * you call {@link #ignoredTypes ignoredTypes} afterwards. An event without the header {@code ce_type} is stored as
     * a dead letter.
     *
     * @param type the value of {@code ce_type}, or null for all events, which is the default
     * @return this inbox
     * @throws Misuse if the inbox is from {@link Idem#inboxByType Idem.inboxByType}, whose map already names its types
     */
    public Inbox eventType(String type) {
        core.eventType(type);
        return this;
    }

    /**
     * Names the event types to skip. An event of any other type without a handler is then stored as a dead letter,
     * which you can requeue once you have deployed its handler.
     *
     * <p>Without this option, all types without a handler are skipped. During a rolling deployment that adds a type,
     * the old instances would then skip some of its events for good.
     *
     * @param types the values of the header {@code ce_type} to skip, which may be none
     * @return this inbox
     * @throws Misuse if one of the types is null, is empty or has a handler, or if the inbox is from
     *     {@link Idem#inbox Idem.inbox}
     *     and has no {@link #eventType eventType} yet
     */
    public Inbox ignoredTypes(String... types) {
        core.ignoredTypes(types);
        return this;
    }

    /**
     * Sets how the id of an event is found, for a producer that does not send the header {@code ce_id}. If two sources
     * can use the same id, put the source in front of it, or the second event is skipped as a duplicate.
     *
     * <pre>{@code
     * inbox.eventId(message -> json.readTree(message.value()).required("id").asText());
     * }</pre>
     *
     * @param function a function that returns the same id for each copy of an event. By default, the id is that of
     *     {@link Message#eventId()}, which comes from {@code ce_id}
     * @return this inbox
     */
    public Inbox eventId(EventId function) {
        core.eventId(function);
        return this;
    }

    /**
     * Keeps later events from overtaking one that has failed. While a topic and key have a dead letter, their later
     * messages are stored as held dead letters, without running the handler, and other keys go on. Once the failed one
     * has been requeued and applied, or discarded, the held ones follow by themselves, in order.
     *
     * <p>Messages without a key are never held. The option needs the SQL of idem 0.6.0 or later.
     *
     * @param value whether to keep the order of each key, by default false
     * @return this inbox
     */
    public Inbox ordered(boolean value) {
        core.ordered(value);
        return this;
    }

    /**
     * Sets how often a failing message is tried before it is stored as a dead letter. The delay between attempts
     * doubles from 1 second up to 1 minute, and the message's partition waits meanwhile. Attempts are counted in the
     * database, so they survive a restart. {@link Inbox} lists the exceptions that get more or fewer.
     *
     * @param attempts 1 or more. The default is 5, which take 15 seconds
     * @return this inbox
     */
    public Inbox maxAttempts(int attempts) {
        core.maxAttempts(attempts);
        return this;
    }

    /**
     * Keeps secrets out of the table {@code idem.dead_letter}, in which failed messages are stored and which operators
     * can read. The values of the JSON members and headers with these names are replaced there, and a payload that is
     * not JSON is left out. Your handler still gets the whole message. A dead letter that was changed in this way can't
     * be requeued.
     *
     * @param names the exact names of headers, and of JSON members at any depth, such as {@code "card_number"}. By
     *     default there are none
     * @return this inbox
     */
    public Inbox mask(String... names) {
        core.mask(List.of(names));
        return this;
    }

    /**
     * Applies a record in a {@code @KafkaListener}, and returns only when its offset may be committed. It waits through
     * retries, outages and configuration errors, so no error handler can skip the record. For a new service, prefer
     * {@link InboxConsumer}.
     *
     * <pre>{@code
     * @KafkaListener(id = "warehouse", topics = "shop.orders")
     * void handle(ConsumerRecord<byte[], byte[]> record) {
     *     inbox.consume(record);
     * }
     * }</pre>
     *
     * <p><strong>Call it only in a listener.</strong> Elsewhere, it can block for ever after a fault, so use
     * {@link #handle handle} there. If the application stops while it waits, it throws an {@code Error}, which stops
     * the container and leaves the offset uncommitted. Don't catch that.
     *
     * <p>A dead letter that an operator requeues passes through the same listener, on a thread of the package. The
     * manual's page "An inbox in a {@code @KafkaListener}" has the required settings and the limits.
     *
     * @param record a record that was read with {@code ByteArrayDeserializer}
     */
    public void consume(ConsumerRecord<?, ?> record) {
        consume(List.of(record));
    }

    /**
     * Applies the records of a batch {@code @KafkaListener}, and returns only when all their offsets may be committed.
     * They share one transaction, as in {@link #handleBatch handleBatch}. The rules of {@link #consume(ConsumerRecord)}
     * apply, so call it only in a listener.
     *
     * @param records records that were read with {@code ByteArrayDeserializer}
     */
    public void consume(List<? extends ConsumerRecord<?, ?>> records) {
        Listeners.consume(core, records);
    }

    /**
     * Tells what the {@link InboxConsumer} or the listeners that use this inbox's name are doing in this process, for
     * example for a liveness probe. Any thread may call it, and it never waits.
     *
     * @return the current state, and when it began
     */
    public ConsumerStatus status() {
        return monitor.status();
    }

    /**
     * Applies one message, and returns when its offset may be committed. Use it in a poll loop of your own. It waits
     * through the message's retries and through outages of the database, and does not throw the handler's exception. So
     * in a test, use {@link Testing} instead.
     *
     * <pre>{@code
     * for (ConsumerRecord<byte[], byte[]> record : kafka.poll(Duration.ofSeconds(1))) {
     *     inbox.handle(Message.from(record));
     * }
     * kafka.commitSync();
     * inbox.handleRequeued();
     * }</pre>
     *
     * <p>In such a loop, turn off Kafka's auto-commit. This method also returns normally when it has stored the message
     * as a dead letter. So for a webhook, whose sender should retry after a failure, use {@code Idem.once} instead.
     *
     * @param message the message, from {@link Message#from Message.from} or one of its constructors
     * @throws Unhandled after a configuration error such as a missing table, in an open transaction, or if the thread
     *     is interrupted or the application closes. The message must then be delivered again
     */
    public void handle(Message message) {
        handleBatch(List.of(message));
    }

    /**
     * Applies several messages in one transaction, and returns when all their offsets may be committed. If that
     * transaction fails, it takes them one by one like {@link #handle handle}, so a handler may run once more.
     *
     * <p>The handlers of a batch share its locks, {@code SET LOCAL} and {@code now()}, and deferred constraints are
     * checked only at its end. JPA's persistence context is cleared between them, but <strong>with MyBatis, set
     * {@code mybatis.configuration.local-cache-scope=statement}.</strong>
     *
     * @param messages up to 10,000 messages, in the order in which to apply them
     * @return the outcome of each message, in the same order. Use them only for metrics, because an event that was
     *     applied just before a crash comes back as a duplicate
     * @throws Unhandled after a configuration error such as a missing table, in an open transaction, or if the thread
     *     is interrupted or the application closes. The messages must then be delivered again
     */
    public List<Outcome> handleBatch(List<Message> messages) {
        RequeuedLetters.of(shared).noteHandle(consumer);
        try {
            return stepsOfHandle().applyAll(messages);
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    /**
     * Retries the dead letters that an operator has requeued, for up to about a second. With a poll loop of your own,
     * call it about every second. {@link InboxConsumer} and {@code consume} do this by themselves for their topics.
     *
     * <p>It retries all dead letters with this inbox's name, whatever their topic, so give inboxes with different
     * handlers different names. For two minutes after each call, the listeners of this process get no dead letters of
     * this name. If you call {@code consume} outside a listener, the first call leaves these dead letters to you for
     * good, so that their effects run on your thread. Keep calling it then.
     *
     * @throws Unhandled after a configuration error such as a missing table, in an open transaction, or if the thread
     *     is interrupted or the application closes
     */
    public void handleRequeued() {
        RequeuedLetters.of(shared).leaveToApplication(consumer);
        InboxSteps steps = stepsOfHandle();
        try {
            // A held message must come back with the id that its record had, and an unexpected one must stay requeued.
            if (core.isOrdered() || core.namesIgnoredTypes()) {
                steps.applyOwnLetters(null);
            } else {
                LetterQueue.repeatForOneTurn(() ->
                    steps.applyRequeued(transaction -> LetterQueue.takeAny(transaction, consumer)));
            }
        } catch (Unhandled error) {
            throw giveUp(error);
        }
    }

    InboxCore core() {
        return core;
    }

    SharedState shared() {
        return shared;
    }

    Outcome tryOnce(Message message) throws Exception {
        return stepsOfHandle().tryOnce(message);
    }

    private InboxSteps stepsOfHandle() {
        return LetterRoute.stepsOf(core, Progress.ofHandle(shared), true);
    }

    private static Unhandled giveUp(Unhandled error) {
        if (error.getCause() instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        LOG.error(error.getMessage() + "; giving up", redacted(error));
        return error;
    }
}
