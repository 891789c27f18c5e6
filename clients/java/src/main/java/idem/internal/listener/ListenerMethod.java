package idem.internal.listener;

import static org.apache.kafka.clients.consumer.ConsumerConfig.CLIENT_ID_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.GROUP_ID_CONFIG;

import idem.Inbox;
import idem.Message;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.AcknowledgingConsumerAwareMessageListener;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.util.StringUtils;

/** An annotated method as an effect. Spring's container has its settings and its adapter, and is never started. */
final class ListenerMethod implements Inbox.Effect {
    private final Declaration declared;
    private final MessageListenerContainer container;
    private final ConsumerFactory<?, ?> factory;
    private final Map<String, Object> settings;
    private final String group;
    private final Records records;

    ListenerMethod(Declaration declared, MessageListenerContainer container, ConsumerFactory<?, ?> factory) {
        this.declared = declared;
        this.container = container;
        this.factory = factory;
        settings = settingsOf(container, factory);
        group = Objects.requireNonNullElse(container.getGroupId(), declared.options().value());
        records = new Records(factory, settings);
    }

    /** Those that the container would give its client, without the group. */
    static Map<String, Object> settingsOf(MessageListenerContainer container, ConsumerFactory<?, ?> factory) {
        Map<String, Object> settings = new HashMap<>(factory.getConfigurationProperties());
        Properties own = container.getContainerProperties().getKafkaConsumerProperties();
        own.forEach((name, value) -> settings.put(name.toString(), value));
        if (StringUtils.hasText(container.getContainerProperties().getClientId())) {
            settings.put(CLIENT_ID_CONFIG, container.getContainerProperties().getClientId());
        }
        settings.remove(GROUP_ID_CONFIG);
        return settings;
    }

    /** The offset is committed after the transaction, so an acknowledgement has nothing to do. */
    @Override
    @SuppressWarnings("unchecked")
    public void apply(Message message) throws Exception {
        ConsumerRecord<Object, Object> record = records.of(message);
        var adapter = (AcknowledgingConsumerAwareMessageListener<Object, Object>)
            container.getContainerProperties().getMessageListener();
        KafkaUtils.setConsumerGroupId(group);       // for @Header(KafkaHeaders.GROUP_ID)
        try {
            adapter.onMessage(record, () -> { }, null);
        } catch (ListenerExecutionFailedException wrapper) {
            throw wrapper.getCause() instanceof Exception cause ? cause : wrapper;
        } finally {
            KafkaUtils.clearConsumerGroupId();
        }
    }

    Declaration declared() {
        return declared;
    }

    MessageListenerContainer container() {
        return container;
    }

    ConsumerFactory<?, ?> factory() {
        return factory;
    }

    Map<String, Object> settings() {
        return settings;
    }

    String group() {
        return group;
    }

    int concurrency() {
        return container instanceof ConcurrentMessageListenerContainer<?, ?> many ? many.getConcurrency() : 1;
    }
}
