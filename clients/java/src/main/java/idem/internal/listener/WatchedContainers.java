package idem.internal.listener;

import idem.internal.transactions.SharedState;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.event.ConsumerStartedEvent;
import org.springframework.kafka.event.ConsumerStoppingEvent;
import org.springframework.kafka.event.KafkaEvent;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.MessageListenerContainer;

/** Finds the listener containers of the application, and follows the start and the end of their threads. */
public final class WatchedContainers implements SmartLifecycle, ApplicationListener<KafkaEvent> {
    private static final Duration GRACE_PERIOD = Duration.ofSeconds(5);
    private static final Duration BETWEEN_CHECKS = Duration.ofMillis(10);

    private final ListableBeanFactory beans;
    private final Supplier<Stream<SharedState>> databases;
    private final Map<Object, WatchedContainer> watched = new ConcurrentHashMap<>();
    private final Set<Object> declared = ConcurrentHashMap.newKeySet();
    private volatile boolean running;

    public WatchedContainers(ListableBeanFactory beans, Supplier<Stream<SharedState>> databases) {
        this.beans = beans;
        this.databases = databases;
    }

    /** Just before the containers, which read their settings and interceptors when they start. */
    @Override
    public int getPhase() {
        return AbstractMessageListenerContainer.DEFAULT_PHASE - 1;
    }

    @Override
    public void start() {
        running = true;
        List<MessageListenerContainer> containers =
            new ArrayList<>(beans.getBeansOfType(MessageListenerContainer.class, false, false).values());
        beans.getBeansOfType(KafkaListenerEndpointRegistry.class).values()
            .forEach(registry -> containers.addAll(registry.getListenerContainers()));
        List<WatchedContainer> added = containers.stream().flatMap(container -> declare(container).stream()).toList();
        added.forEach(WatchedContainer::prepare);
        databases.get().forEach(shared -> WatchedContainer.reportTo(shared, watched.values()));
    }

    /** Call it when everything has started. */
    public void checkGroups() {
        databases.get().forEach(shared -> watched.values().forEach(one -> one.warnIfInGroupOfConsumer(shared)));
    }

    /** A closed context delivers no events, so this waits for the threads that have yet to publish their last one. */
    @Override
    public void stop() {
        running = false;
        long end = System.nanoTime() + GRACE_PERIOD.toNanos();
        while (watched.values().stream().anyMatch(WatchedContainer::hasOpenRecord) && System.nanoTime() - end < 0) {
            LockSupport.parkNanos(BETWEEN_CHECKS.toNanos());
        }
    }

    @Override
    public boolean isRunning() {
        return running;
    }

    /** Other kinds of container, such as those of share groups, have no offsets to guard. */
    @Override
    public void onApplicationEvent(KafkaEvent event) {
        if (event instanceof ConsumerStartedEvent
                && event.getContainer(Object.class) instanceof AbstractMessageListenerContainer<?, ?> container) {
            addThread(container, event.getSource(MessageListenerContainer.class));
        } else if (event instanceof ConsumerStoppingEvent stopping) {
            Listeners.beforeLastCommit(stopping.getConsumer());
        }
    }

    /** It has to run on the consumer's thread. */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    /** This also reveals containers that are made at run time, which are forgotten once they have stopped. */
    private void addThread(AbstractMessageListenerContainer<?, ?> container, MessageListenerContainer child) {
        watched.entrySet().removeIf(entry -> !declared.contains(entry.getKey()) && !entry.getValue().isRunning());
        watch(container).addMember(child);
    }

    /** Empty if it is declared already, or has no offsets to guard. */
    private Optional<WatchedContainer> declare(MessageListenerContainer container) {
        if (container instanceof AbstractMessageListenerContainer<?, ?> standard
                && container.getContainerProperties() != null && declared.add(container)) {     // a mock has none
            return Optional.of(watch(standard));
        }
        return Optional.empty();
    }

    @SuppressWarnings("unchecked")
    private WatchedContainer watch(AbstractMessageListenerContainer<?, ?> container) {
        return watched.computeIfAbsent(container, absent ->
            new WatchedContainer((AbstractMessageListenerContainer<Object, Object>) container, watched.values()));
    }
}
