package idem.internal.listener;

import static org.apache.kafka.clients.consumer.ConsumerConfig.AUTO_OFFSET_RESET_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.ISOLATION_LEVEL_CONFIG;

import idem.Idempotent;
import java.lang.reflect.Parameter;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.Properties;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerContainerFactory;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.util.StringUtils;

/** Fails the start for whatever a listener has that would be ignored, or would work outside the inbox's transaction. */
record ListenerChecks(Declaration declared, Application application) {
    private static final String OWN_FACTORY = "give the listener a containerFactory without it";
    private static final String RETRIES_ITSELF = "Remove that, since the inbox has retries and dead letters";

    private static final List<Class<?>> WITH_ALL_HEADERS =
        List.of(ConsumerRecord.class, Message.class, MessageHeaders.class);
    private static final List<String> HEADERS_OF_CONTAINER =
        List.of(KafkaHeaders.CONSUMER, KafkaHeaders.DELIVERY_ATTEMPT, KafkaHeaders.LISTENER_INFO);
    private static final List<Integer> OUTSIDE_OF_TRANSACTION = List.of(TransactionDefinition.PROPAGATION_REQUIRES_NEW,
        TransactionDefinition.PROPAGATION_NOT_SUPPORTED, TransactionDefinition.PROPAGATION_NEVER);

    /** What can be told before Spring has made its container. */
    AbstractKafkaListenerContainerFactory<?, ?, ?> requireDeclaration(KafkaListenerContainerFactory<?> factory) {
        requireOwnThread();
        requireParameters();
        requireOneTransaction();
        declared.refuseIf(!declared.options().required(), "has required = false, which is only for a controller");
        declared.refuseIf(hasPlaceholder(declared.options()),
            "has a placeholder or an expression, which it would take literally. Write the name itself");
        declared.refuseIf(declared.endpoint().getTopics().isEmpty(),
            "needs the names of its topics. Put topics in place of topicPattern or topicPartitions");
        declared.refuseIf(declared.listener() != null && !declared.listener().errorHandler().isEmpty(),
            "has an errorHandler, which could commit a failed event. " + RETRIES_ITSELF);
        declared.refuseIf(ConsumerSeekAware.class.isAssignableFrom(declared.beanClass()),
            "is in a ConsumerSeekAware, which would never be called. Move the method to a bean that is none");
        declared.refuseIf(!(factory instanceof AbstractKafkaListenerContainerFactory),
            "can have neither retry topics, as from @RetryableTopic, nor a share group. " + RETRIES_ITSELF);
        return (AbstractKafkaListenerContainerFactory<?, ?, ?>) factory;
    }

    @SuppressWarnings({"deprecation", "removal"})       // a container still uses that transaction manager
    void requireSettings(ListenerMethod method) {
        ContainerProperties properties = method.container().getContainerProperties();
        declared.refuseIf(declared.endpoint().isBatchListener(), "is a batch listener. Take one event, set "
            + "batch = \"false\", and give @Idempotent a batchSize if events may share a transaction");
        declared.refuseIf(
            properties.getKafkaAwareTransactionManager() != null || properties.getTransactionManager() != null,
            "has a container with a transaction manager, as for Kafka transactions. Send events with Idem.emit, and "
                + OWN_FACTORY);
        declared.refuseIf(hasInterceptor(method), "has a RecordInterceptor, which would never be called. Move its work "
            + "into the method, and " + OWN_FACTORY);
        declared.refuseIf(properties.getConsumerRebalanceListener() != null,
            "has a ConsumerRebalanceListener, which would never be called; " + OWN_FACTORY);
        declared.refuseIf(!method.factory().getPostProcessors().isEmpty(),
            "has a ConsumerPostProcessor, which would never be called; " + OWN_FACTORY);

        Object reset = method.settings().getOrDefault(AUTO_OFFSET_RESET_CONFIG, "earliest");
        declared.refuseIf(!"earliest".equals(reset), "has auto.offset.reset=" + reset + ", but an inbox starts a new "
            + "group at the earliest record. Give the listener properties = \"auto.offset.reset=earliest\". To leave "
            + "out old records, see \"Move a group forward\" in docs/changing-consumers.md");
        Properties own = properties.getKafkaConsumerProperties();
        declared.refuseIf("true".equals(own.getProperty(ENABLE_AUTO_COMMIT_CONFIG)),
            "has enable.auto.commit=true. Remove that, since an offset is committed only after its transaction");
        declared.refuseIf("read_uncommitted".equals(own.getProperty(ISOLATION_LEVEL_CONFIG)),
            "has isolation.level=read_uncommitted. Remove that, since an inbox reads only committed records");
    }

    private void requireOwnThread() {
        declared.refuseIf(declared.method().getReturnType() != void.class, "returns a result, which would be dropped "
            + "or completed outside the transaction. Return void, and send a reply with Idem.emit");
        declared.refuseIf(has("org.springframework.scheduling.annotation.Async"),
            "is @Async, so it would run outside the transaction. Remove that, and raise the listener's concurrency");
        declared.refuseIf(
            has("org.springframework.resilience.annotation.Retryable")
                || has("org.springframework.retry.annotation.Retryable"),
            "is @Retryable, which would keep the writes of a failed attempt. " + RETRIES_ITSELF);
    }

    private void requireParameters() {
        List<Parameter> parameters = List.of(declared.method().getParameters());
        List<Class<?>> classes = List.of(declared.method().getParameterTypes());
        List<String> headers = parameters.stream().map(ListenerChecks::headerOf).filter(Objects::nonNull).toList();
        declared.refuseIf(classes.contains(Consumer.class) || headers.stream().anyMatch(HEADERS_OF_CONTAINER::contains),
            "takes the Consumer, or the header " + String.join(" or ", HEADERS_OF_CONTAINER) + ", which only a "
                + "container has. Remove that parameter");
        declared.refuseIf(classes.contains(idem.Message.class),
            "takes an idem.Message. Take the payload, or a ConsumerRecord");

        boolean seesType = classes.stream().anyMatch(WITH_ALL_HEADERS::contains) || headers.contains("ce_type")
            || parameters.stream().anyMatch(parameter -> parameter.isAnnotationPresent(Headers.class));
        declared.refuseIf(declared.options().types().length == 0 && !seesType, "names no types, so it would get events "
            + "that it was not written for. Name them, as in types = \"order-placed\", or take a ConsumerRecord or "
            + "@Header(\"ce_type\") and tell them apart yourself");
    }

    private void requireOneTransaction() {
        TransactionAttribute own = new AnnotationTransactionAttributeSource(false)
            .getTransactionAttribute(declared.method(), declared.beanClass());
        declared.refuseIf(own != null && OUTSIDE_OF_TRANSACTION.contains(own.getPropagationBehavior()),
            "has a @Transactional that leaves the inbox's transaction. Remove its propagation");
        declared.refuseIf(own != null && StringUtils.hasText(own.getQualifier()) && !isInboxManager(own.getQualifier()),
            "has a @Transactional with another manager than the primary Idem's. For that database, declare an "
                + "InboxConsumer with its own Idem");
        declared.refuseIf(isRouted(), "has a routing data source, which chooses its database before the method runs. "
            + "Declare an InboxConsumer instead; with tenants, one for each, as docs/tenants.md shows");
    }

    private boolean isInboxManager(String qualifier) {
        return application.database().manager().equals(
            BeanFactoryAnnotationUtils.qualifiedBeanOfType(application.beans(), TransactionManager.class, qualifier));
    }

    private boolean isRouted() {
        try {
            return application.database().dataSource().isWrapperFor(AbstractRoutingDataSource.class);
        } catch (SQLException error) {
            throw new UncategorizedSQLException("examining the data source", null, error);
        }
    }

    private boolean has(String annotation) {
        return Stream.of(declared.method(), declared.beanClass())
            .anyMatch(element -> MergedAnnotations.from(element, SearchStrategy.TYPE_HIERARCHY).isPresent(annotation));
    }

    private static boolean hasPlaceholder(Idempotent options) {
        return Stream.of(new String[] {options.value()}, options.types(), options.ignoredTypes(), options.mask())
            .flatMap(Stream::of).anyMatch(name -> name.contains("${") || name.contains("#{"));
    }

    /** OpenTelemetry's agent and starter give each container one, which only traces. */
    private static boolean hasInterceptor(ListenerMethod method) {
        return method.container() instanceof AbstractMessageListenerContainer<?, ?> container
            && container.getRecordInterceptor() != null
            && !container.getRecordInterceptor().getClass().getName().startsWith("io.opentelemetry.");
    }

    /** Null if the parameter is no header. */
    private static String headerOf(Parameter parameter) {
        Header header = AnnotatedElementUtils.findMergedAnnotation(parameter, Header.class);
        if (header == null) {
            return null;
        }
        return header.name().isEmpty() ? parameter.getName() : header.name();
    }
}
