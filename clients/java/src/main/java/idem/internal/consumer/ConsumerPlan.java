package idem.internal.consumer;

import idem.Misuse;
import idem.internal.inbox.InboxCore;
import idem.internal.inbox.InboxName;
import idem.internal.transactions.SharedState;
import java.util.Collections;
import java.util.List;
import java.util.function.Predicate;

/** The options of an InboxConsumer. */
public record ConsumerPlan(InboxCore inbox, String brokers, String group, List<String> topics, int concurrency,
        int batchSize) {
    InboxName name() {
        return inbox.name();
    }

    SharedState shared() {
        return inbox.name().shared();
    }

    /** Kafka would give each of the two inboxes only some of the events. */
    boolean competesWith(ConsumerPlan other) {
        return !inbox.equals(other.inbox) && brokers.equals(other.brokers) && group.equals(other.group)
            && !Collections.disjoint(topics, other.topics);
    }

    Misuse refusalToShareWith(String rival, Predicate<String> rivalReads) {
        return new Misuse(("the inbox '%s' and %s read %s in the group '%s', so each would miss events. Give one of "
            + "them a group of its own, with a listener's groupId or InboxConsumer.group, or have one inbox take the "
            + "types of both").formatted(name().consumer(), rival, topics.stream().filter(rivalReads).toList(), group));
    }
}
