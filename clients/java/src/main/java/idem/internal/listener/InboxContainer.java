package idem.internal.listener;

import java.util.Map;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListenerContainer;

/** What the registry has for an annotated method. It starts and stops the consumer of all methods of that inbox. */
final class InboxContainer implements MessageListenerContainer {
    private final MessageListenerContainer springs;
    private final ListenerInbox inbox;
    private final String group;

    InboxContainer(MessageListenerContainer springs, ListenerInbox inbox, String group) {
        this.springs = springs;
        this.inbox = inbox;
        this.group = group;
    }

    @Override
    public void start() {
        inbox.consumer().start();
    }

    @Override
    public void stop() {
        inbox.consumer().stop();
    }

    @Override
    public void stop(Runnable callback) {
        inbox.consumer().stop(callback);
    }

    @Override
    public boolean isRunning() {
        return inbox.consumer().isRunning();
    }

    @Override
    public int getPhase() {
        return springs.getPhase();
    }

    @Override
    public boolean isAutoStartup() {
        return springs.isAutoStartup();
    }

    @Override
    public void setAutoStartup(boolean value) {
        springs.setAutoStartup(value);
    }

    @Override
    public String getGroupId() {
        return group;
    }

    @Override
    public String getListenerId() {
        return springs.getListenerId();
    }

    @Override
    public ContainerProperties getContainerProperties() {
        return springs.getContainerProperties();
    }

    @Override
    public void setupMessageListener(Object listener) {
        throw new UnsupportedOperationException("the listener is the method with @Idempotent");
    }

    /** The client's metrics go to Micrometer, through the listeners of the ConsumerFactory. */
    @Override
    public Map<String, Map<MetricName, ? extends Metric>> metrics() {
        return Map.of();
    }
}
