package idem;

import idem.Inbox.Outcome;
import java.util.List;
import java.util.Map;

/** The statements that store the ids of messages, and tell which of them are to be applied. */
final class InboxStatements {
    private static final String APPLY = "SELECT inbox_apply(?::text, ?::bytea)";
    private static final String APPLY_MANY = "SELECT inbox_apply_many(?::text, ?::bytea[])";
    private static final String APPLY_ORDERED =
        "SELECT inbox_apply_ordered(?::text, ?::bytea[], ?::text[], ?::bytea[])";
    private static final String HOLD = """
        SELECT FROM inbox_hold(?::text, ?::text, ?::integer, ?::bigint, ?::bytea, ?::bytea, ?::bytea, ?::bytea[],
            ?::text[])""";
    private static final Map<String, Outcome> ORDERED_OUTCOMES =
        Map.of("new", Outcome.APPLIED, "duplicate", Outcome.DUPLICATE, "hold", Outcome.DEAD);

    private InboxStatements() { }

    static List<Outcome> apply(Transaction transaction, String consumer, List<Message> messages) {
        List<Boolean> areNew = switch (messages.size()) {
            case 0 -> List.of();
            case 1 -> transaction.query(APPLY, (row, n) -> row.getBoolean(1), consumer, messages.get(0).eventId());
            default -> transaction.queryOne(APPLY_MANY, (row, n) -> List.of((Boolean[]) row.getArray(1).getArray()),
                consumer, idsOf(messages));
        };
        return areNew.stream().map(isNew -> isNew ? Outcome.APPLIED : Outcome.DUPLICATE).toList();
    }

    /** A message whose key has an open letter becomes a held letter. */
    static List<Outcome> applyOrdered(Transaction transaction, InboxPlan plan, List<Message> messages) {
        if (messages.isEmpty()) {
            return List.of();
        }
        List<String> answers = transaction.queryOne(APPLY_ORDERED,
            (row, n) -> List.of((String[]) row.getArray(1).getArray()), plan.consumer(), idsOf(messages),
            messages.stream().map(Message::topic).toArray(String[]::new),
            messages.stream().map(Message::key).toArray(byte[][]::new));
        List<Outcome> outcomes = answers.stream().map(ORDERED_OUTCOMES::get).toList();
        for (int i = 0; i < messages.size(); i++) {
            if (outcomes.get(i) == Outcome.DEAD) {
                hold(transaction, plan, messages.get(i));
            }
        }
        return outcomes;
    }

    private static void hold(Transaction transaction, InboxPlan plan, Message message) {
        transaction.query(HOLD, (row, n) -> n, plan.consumer(), message.topic(), message.partition(),
            message.offset(), message.eventId(), message.key(), message.value(),
            message.headers().toArray(byte[][]::new), plan.mask().toArray(String[]::new));
    }

    private static byte[][] idsOf(List<Message> messages) {
        return messages.stream().map(Message::eventId).toArray(byte[][]::new);
    }
}
