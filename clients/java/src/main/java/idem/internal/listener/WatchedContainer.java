package idem.internal.listener;

import idem.ConsumerStatus;
import idem.internal.inbox.ConsumerMonitor;
import idem.internal.inbox.ConsumerMonitors;
import idem.internal.inbox.InboxName;
import idem.internal.inbox.OwnedInboxes;
import idem.internal.inbox.StartGate;
import idem.internal.transactions.SharedState;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;

/**
 * A listener container, with the inboxes that its listener uses. It counts for their status, and only if it has one are
 * its records kept from being skipped.
 *
 * <p>Only a call of consume proves that a listener has an inbox, but on a quiet topic that may be hours away. Until
 * then, a listener that takes records is expected to use the inboxes that it holds. One that takes no records may build
 * them itself. It is the least likely, and is expected to use only a held inbox that is named like its group.
 */
final class WatchedContainer {
    private enum Evidence { TAKES_NO_RECORDS, HOLDS_INBOX, HAS_ITS_NAME, HOLDS_INBOX_OF_ITS_NAME, HAS_CALLED_CONSUME }

    private final AbstractMessageListenerContainer<Object, Object> container;
    private final Collection<WatchedContainer> all;
    private final ContainerParts parts;
    private final SafeSettings settings;
    private final AtomicBoolean hasCheckedGroup = new AtomicBoolean();
    private final List<GroupMember> members = new CopyOnWriteArrayList<>();
    private final boolean takesRecords;
    private final Set<InboxName> heldNames;
    private final Set<InboxName> usedNames = ConcurrentHashMap.newKeySet();
    private final Set<InboxName> names = ConcurrentHashMap.newKeySet();     // those that it has used, or is expected to

    WatchedContainer(AbstractMessageListenerContainer<Object, Object> container, Collection<WatchedContainer> all) {
        this.container = container;
        this.all = all;
        parts = new ContainerParts(container);
        settings = new SafeSettings(container, parts);
        takesRecords = parts.takesRecords();

        var held = new HeldInboxes(parts.listenerBean());
        heldNames = held.names();
        heldNames.stream().filter(name -> takesRecords || isNamedLikeGroup(name)).forEach(names::add);
        if (takesRecords && container.getGroupId() != null) {   // the likely name of an inbox that it makes itself
            held.databases().stream().map(shared -> new InboxName(shared, container.getGroupId()))
                .filter(name -> !OwnedInboxes.contains(name)).forEach(names::add);
        }
    }

    /** Whether this thread's listener has used an inbox, or takes records and holds one. */
    static boolean currentHasInbox() {
        return currentHasLikelyInbox()
            || current().filter(one -> one.takesRecords && !one.heldNames.isEmpty()).isPresent();
    }

    static boolean currentHasLikelyInbox() {
        return current().filter(one -> !one.likelyInboxes().isEmpty()).isPresent();
    }

    /** Also if it holds only Idem. That is enough for a check, or for a wait that ends by itself. */
    static boolean currentMayHaveInbox() {
        return current().filter(one -> !one.names.isEmpty()).isPresent();
    }

    private static Optional<WatchedContainer> current() {
        return Optional.ofNullable(GroupMember.current()).map(GroupMember::parent);
    }

    /** Only the listeners that are likeliest to use the inbox count. While none is known, any that runs may be it. */
    private static List<ConsumerStatus> statusesOf(Collection<WatchedContainer> all, InboxName name) {
        List<WatchedContainer> possible = all.stream().filter(one -> one.names.contains(name)).toList();
        if (possible.isEmpty() && !OwnedInboxes.contains(name) && all.stream().anyMatch(WatchedContainer::isRunning)) {
            return List.of(ConsumerMonitor.fromNow(ConsumerStatus.State.WORKING));
        }
        List<WatchedContainer> started = possible.stream().filter(one -> !one.members.isEmpty()).toList();
        List<ConsumerStatus> statuses = new ArrayList<>();
        for (WatchedContainer one : started) {
            if (started.stream().allMatch(other -> other.evidenceFor(name).compareTo(one.evidenceFor(name)) <= 0)) {
                one.members.forEach(member -> statuses.add(member.status(ConsumerMonitors.of(name.shared()))));
            }
        }
        return statuses;
    }

    static void reportTo(SharedState shared, Collection<WatchedContainer> all) {
        ConsumerMonitors.of(shared).addSource(WatchedContainer.class, name -> statusesOf(all, name));
    }

    void warnIfInGroupOfConsumer(SharedState shared) {
        if (joinsGroup() && OwnedInboxes.topicsOf(shared, container.getGroupId()).stream().anyMatch(this::reads)) {
            warnOfSharedGroup("an InboxConsumer");
        }
    }

    /** An inbox that the listener has used. If it takes records, also one that it holds under its group's name. */
    Optional<InboxName> knownInbox() {
        return names.stream().filter(name -> evidenceFor(name).compareTo(Evidence.HOLDS_INBOX_OF_ITS_NAME) >= 0)
            .findAny();
    }

    /**
     * Those that it has used. If it takes records, also those that it holds, except for one that another listener holds
     * under the name of its own group.
     */
    private List<InboxName> likelyInboxes() {
        return names.stream().filter(name -> usedNames.contains(name) || takesRecords && heldNames.contains(name)
            && !belongsToAnotherListener(name)).toList();
    }

    private boolean belongsToAnotherListener(InboxName name) {
        List<WatchedContainer> holders = all.stream().filter(one -> one.holdsUnderItsName(name)).toList();
        return !holders.isEmpty() && holders.stream().noneMatch(holder -> parts.isOfListenerOf(holder.parts));
    }

    private boolean holdsUnderItsName(InboxName name) {
        return takesRecords && heldNames.contains(name) && isNamedLikeGroup(name);
    }

    /**
     * Call it on the thread that has started, with the container of that thread alone. It returns when that thread may
     * join its group.
     */
    void addMember(MessageListenerContainer child) {
        var member = new GroupMember(this, child, parts.commitsOnlyHandledRecords(), settings.hazards(), gates());
        member.bindToThread();
        members.removeIf(earlier -> earlier.isReplacedBy(member));
        members.add(member);
        names.forEach(name -> reportTo(name.shared(), all));
        member.passGates();
    }

    /** One for each database, since a listener may have an inbox for each of many tenants. */
    private List<StartGate> gates() {
        Set<SharedState> databases = new HashSet<>();
        return likelyInboxes().stream().sorted(Comparator.comparing(name -> String.valueOf(name.consumer())))
            .filter(name -> databases.add(name.shared())).map(StartGate::ofListener).toList();
    }

    boolean hasOpenRecord() {
        return members.stream().anyMatch(GroupMember::hasOpenRecord);
    }

    /** Call it when all containers are known. A listener that holds no inbox keeps all its settings. */
    void prepare() {
        parts.interceptFirst(new PollObserver(this));
        if (!container.isRunning() && names.stream().anyMatch(heldNames::contains)) {
            settings.apply(!likelyInboxes().isEmpty());
        }
    }

    /** Notes that its listener has called consume on an inbox of that name. */
    void noteUse(InboxName name) {
        reportTo(name.shared(), all);
        usedNames.add(name);
        names.add(name);
        if (!hasCheckedGroup.getAndSet(true)) {
            all.stream().filter(this::sharesPartitionsWith).forEach(this::warnOfSharedGroup);
        }
    }

    boolean isRunning() {
        return container.isRunning();
    }

    @Override
    public String toString() {
        return "the listener '" + container.getListenerId() + "'";
    }

    /** It is not refused, since nothing tells which inboxes a listener is yet to call. */
    private void warnOfSharedGroup(Object other) {
        LogFactory.getLog("idem").error(this + " and " + other + " read one topic in the group '"
            + container.getGroupId() + "', so each misses events, unless they feed the same inboxes or read different "
            + "clusters; use one inbox from inboxByType, or give each a group of its own");
    }

    private boolean sharesPartitionsWith(WatchedContainer other) {
        return !other.equals(this) && other.joinsGroup()
            && Objects.equals(container.getGroupId(), other.container.getGroupId()) && topics().anyMatch(other::reads);
    }

    private boolean joinsGroup() {
        return (container.isRunning() || container.isAutoStartup())
            && container.getContainerProperties().getTopicPartitions() == null;
    }

    private boolean reads(String topic) {
        Pattern pattern = container.getContainerProperties().getTopicPattern();
        return pattern == null ? topics().anyMatch(topic::equals) : pattern.matcher(topic).matches();
    }

    private Stream<String> topics() {
        ContainerProperties properties = container.getContainerProperties();
        if (properties.getTopics() != null) {
            return Arrays.stream(properties.getTopics());
        }
        if (properties.getTopicPartitions() != null) {
            return Arrays.stream(properties.getTopicPartitions()).map(TopicPartitionOffset::getTopic);
        }
        return parts.assignment().stream().map(TopicPartition::topic);
    }

    private Evidence evidenceFor(InboxName name) {
        if (usedNames.contains(name)) {
            return Evidence.HAS_CALLED_CONSUME;
        }
        if (!takesRecords) {
            return Evidence.TAKES_NO_RECORDS;
        }
        if (!isNamedLikeGroup(name)) {
            return Evidence.HOLDS_INBOX;
        }
        return heldNames.contains(name) ? Evidence.HOLDS_INBOX_OF_ITS_NAME : Evidence.HAS_ITS_NAME;
    }

    private boolean isNamedLikeGroup(InboxName name) {
        return name.consumer().equals(container.getGroupId());
    }
}
