package idem.internal.inbox;

import idem.Inbox.Outcome;
import idem.Message;
import idem.internal.transactions.Transaction;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;

/** The messages of one transaction, and their outcomes as far as it got. */
record Batch(Transaction transaction, List<Message> messages, List<Outcome> outcomes) {
    /** The subject of a batch that has not taken its letter yet. */
    static final String REQUEUED = "requeued dead letters";

    Batch(Transaction transaction, List<Message> messages) {
        this(transaction, new ArrayList<>(messages), new ArrayList<>());
    }

    List<Message> applied() {
        return with(Outcome.APPLIED);
    }

    List<Message> with(Outcome outcome) {
        return IntStream.range(0, outcomes.size()).filter(n -> outcomes.get(n) == outcome)
            .mapToObj(messages::get).toList();
    }

    /** What the log calls it. */
    Object subject() {
        return messages.isEmpty() ? REQUEUED : messages.getFirst();
    }
}
