package idem.internal.inbox;

import idem.internal.transactions.SharedState;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** What the listeners' part may know of a database's InboxConsumers. It never infers their inboxes for a listener. */
public final class OwnedInboxes {
    private record Subscription(String group, String topic) { }

    private final Set<InboxName> names = ConcurrentHashMap.newKeySet();
    private final Set<Subscription> subscriptions = ConcurrentHashMap.newKeySet();

    private OwnedInboxes() { }

    public static void add(InboxName name) {
        of(name.shared()).names.add(name);
    }

    public static boolean contains(InboxName name) {
        return of(name.shared()).names.contains(name);
    }

    public static void noteSubscription(SharedState shared, String group, List<String> topics) {
        topics.forEach(topic -> of(shared).subscriptions.add(new Subscription(group, topic)));
    }

    public static List<String> topicsOf(SharedState shared, String group) {
        return of(shared).subscriptions.stream().filter(one -> one.group().equals(group)).map(Subscription::topic)
            .toList();
    }

    private static OwnedInboxes of(SharedState shared) {
        return shared.attached(OwnedInboxes.class, OwnedInboxes::new);
    }
}
