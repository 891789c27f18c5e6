package idem.internal.listener;

import idem.internal.consumer.OtherListeners;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerConfigUtils;
import org.springframework.kafka.config.KafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.util.ClassUtils;

/** spring-kafka's registry, in which an annotated method gets an {@link InboxContainer}. Others keep their own. */
public final class ListenerRegistry extends KafkaListenerEndpointRegistry {
    static final String BEAN_NAME = KafkaListenerConfigUtils.KAFKA_LISTENER_ENDPOINT_REGISTRY_BEAN_NAME;

    private final Application application;

    public ListenerRegistry(Application application) {
        this.application = application;
    }

    /** Takes the place of spring-kafka's own class. {@link ListenerPlacement} notices if there is another. */
    public static void install(ConfigurableListableBeanFactory beans) {
        if (beans.containsBeanDefinition(BEAN_NAME)
                && KafkaListenerEndpointRegistry.class.equals(beans.getType(BEAN_NAME, false))) {
            beans.getBeanDefinition(BEAN_NAME).setBeanClassName(ListenerRegistry.class.getName());
        }
    }

    @Override
    protected MessageListenerContainer createListenerContainer(KafkaListenerEndpoint endpoint,
            KafkaListenerContainerFactory<?> factory) {
        Declaration declared = Declaration.of(endpoint);
        if (declared == null) {
            MessageListenerContainer container = super.createListenerContainer(endpoint, factory);
            noteSubscription(nameOf(endpoint), container, factory);
            return container;
        }
        if (application.database() == null) {       // a test has mocked Idem, so there can be no inbox
            declared.endpoint().setAutoStartup(false);
            return super.createListenerContainer(endpoint, factory);
        }
        var checks = new ListenerChecks(declared, application);
        AbstractKafkaListenerContainerFactory<?, ?, ?> usual = checks.requireDeclaration(factory);
        JsonPayloads.addUnlessConverted(declared, usual);
        MessageListenerContainer springs = super.createListenerContainer(endpoint, factory);
        var method = new ListenerMethod(declared, springs, usual.getConsumerFactory());
        checks.requireSettings(method);
        return new InboxContainer(springs, ListenerInbox.add(application, method), method.group());
    }

    private void noteSubscription(String name, MessageListenerContainer container,
            KafkaListenerContainerFactory<?> factory) {
        if (!(container instanceof AbstractMessageListenerContainer)) {     // that of a share group has no offsets
            return;
        }
        ContainerProperties properties = container.getContainerProperties();
        Optional<Map<String, Object>> settings = factory instanceof AbstractKafkaListenerContainerFactory<?, ?, ?> usual
            ? Optional.of(ListenerMethod.settingsOf(container, usual.getConsumerFactory())) : Optional.empty();
        var other = new OtherListeners.Listener(name, settings, container.getGroupId(),
            topic -> (container.isAutoStartup() || container.isRunning()) && reads(properties, topic));
        application.databases().forEach(shared -> OtherListeners.of(shared).add(other));
    }

    private static String nameOf(KafkaListenerEndpoint endpoint) {
        return endpoint instanceof MethodKafkaListenerEndpoint<?, ?> listener && listener.getMethod() != null
            ? ClassUtils.getQualifiedMethodName(listener.getMethod()) : endpoint.getId();
    }

    private static boolean reads(ContainerProperties properties, String topic) {
        Pattern pattern = properties.getTopicPattern();
        return pattern != null && pattern.matcher(topic).matches()
            || Stream.ofNullable(properties.getTopics()).flatMap(Stream::of).anyMatch(topic::equals);
    }
}
