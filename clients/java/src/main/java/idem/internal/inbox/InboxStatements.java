package idem.internal.inbox;

import idem.Inbox.Outcome;
import idem.Message;
import idem.internal.common.Values;
import idem.internal.transactions.Transaction;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/** The statements that store the ids of messages, and tell which of them are to be applied. */
final class InboxStatements {
    private static final String HOLD =
        "inbox_hold(?::text, ?::text, ?::integer, ?::bigint, ?::bytea, ?::bytea, ?::bytea, ?::bytea[], ?::text[])";
    private static final String REDO = "SELECT inbox_redo(?::bytea, ?::bytea)";
    private static final Map<String, Outcome> OUTCOMES =
        Map.of("new", Outcome.APPLIED, "duplicate", Outcome.DUPLICATE, "hold", Outcome.DEAD);

    private final InboxPlan plan;
    private final LockWaits waits;
    private final Drains drains;

    InboxStatements(InboxPlan plan, LockWaits waits, Drains drains) {
        this.plan = plan;
        this.waits = waits;
        this.drains = drains;
    }

    /**
     * If they are ordered, a message whose key has an open letter becomes a held letter, unless it has to wait for a
     * drain. Otherwise the database does not get their keys.
     */
    List<Outcome> store(Transaction transaction, List<Message> messages, boolean areOrdered)
            throws InterruptedException {
        if (messages.isEmpty()) {
            return List.of();
        }
        List<String> answers = waits.beginMessages(transaction, plan.consumer(),
            Values.array(messages.stream().map(Message::eventId)),
            Values.array(messages.stream().map(Message::topic)),
            Values.array(messages.stream().map(message -> areOrdered ? message.key() : null)),
            Values.array(messages.stream().map(this::sourceOf))).texts("outcomes");
        List<Outcome> outcomes = answers.stream().map(OUTCOMES::get).toList();
        List<Message> toHold = IntStream.range(0, messages.size()).filter(n -> outcomes.get(n) == Outcome.DEAD)
            .mapToObj(messages::get).toList();
        drains.requireNone(transaction, toHold);
        toHold.forEach(message -> hold(transaction, message));
        return outcomes;
    }

    /** Has the COMMIT fail with ID010 if it would do harm to apply this message a second time. */
    void redo(Transaction transaction, Message message) {
        transaction.query(REDO, (_, n) -> n, message.header("ce_id"), message.header("ce_source"));
    }

    private void hold(Transaction transaction, Message message) {
        waits.select(transaction, HOLD, (_, n) -> n, plan.consumer(), message.topic(), message.partition(),
            message.offset(), message.eventId(), message.key(), message.value(),
            message.headers().toArray(byte[][]::new), plan.mask().toArray(String[]::new));
    }

    /** As in inbox_fail, an id that a function or the caller has put in place of ce_id belongs to no source. */
    private byte[] sourceOf(Message message) {
        byte[] sent = message.header("ce_id");
        boolean isReplaced = plan.eventId() != null || sent != null && !Arrays.equals(sent, message.eventId());
        return isReplaced ? null : message.header("ce_source");
    }
}
