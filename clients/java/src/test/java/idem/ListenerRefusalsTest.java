package idem;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.common.Fault;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.kafka.autoconfigure.DefaultKafkaConsumerFactoryCustomizer;
import org.springframework.context.annotation.Lazy;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.KafkaListenerConfigurer;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.ConsumerAwareRebalanceListener;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.ClassUtils;

/** The start fails for whatever would be ignored, or would work outside the inbox's transaction. */
class ListenerRefusalsTest extends ListenerCase {
    static class Usual {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    static class NoTypes {
        @Idempotent("wallet")
        @KafkaListener(topics = "paid")
        void handle(String order, @Header("ce_id") String id) { }
    }

    static class AllTypes {
        @Idempotent("wallet")
        @KafkaListener(topics = "paid")
        void handle(ConsumerRecord<String, String> record) { }
    }

    static class IgnoresAmongAll {
        @Idempotent(value = "wallet", ignoredTypes = "viewed")
        @KafkaListener(topics = "paid")
        void handle(ConsumerRecord<String, String> record) { }
    }

    static class SameType {
        @Idempotent(value = "wallet", types = {"refunded", "paid"})
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    static class OtherGroup {
        @Idempotent(value = "wallet", types = "refunded")
        @KafkaListener(id = "refunds", topics = "paid")
        void handle(String order) { }
    }

    static class OtherOptions {
        @Idempotent(value = "wallet", types = "refunded", mask = "card")
        @KafkaListener(topics = "refunds", concurrency = "2", properties = "max.poll.records=1")
        void handle(String order) { }
    }

    static class Result {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        CompletableFuture<Void> handle(String order) {
            return CompletableFuture.completedFuture(null);
        }
    }

    @Async
    static class Asynchronous extends Usual { }

    @Retryable
    static class Retried extends Usual { }

    static class Seeking extends Usual implements ConsumerSeekAware { }

    static class OwnTransaction {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        @Transactional(propagation = Propagation.REQUIRES_NEW)
        public void handle(String order) { }
    }

    static class OtherManager {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        @Transactional("billing")
        public void handle(String order) { }
    }

    static class Batch {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid", batch = "true")
        void handle(List<String> orders) { }
    }

    static class ByPattern {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topicPattern = "pai.")
        void handle(String order) { }
    }

    static class RetryTopics {
        @Idempotent(value = "wallet", types = "paid")
        @RetryableTopic(autoCreateTopics = "false")
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    static class ErrorHandler {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid", errorHandler = "swallow")
        void handle(String order) { }
    }

    static class TakesConsumer {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        void handle(String order, Consumer<?, ?> kafka) { }
    }

    static class TakesAttempt {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        void handle(String order, @Header(KafkaHeaders.DELIVERY_ATTEMPT) int attempt) { }
    }

    static class TakesMessage {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        void handle(Message message) { }
    }

    static class NotRequired {
        @Idempotent(value = "wallet", types = "paid", required = false)
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    static class Placeholder {
        @Idempotent(value = "wallet", types = "paid", mask = "${secrets}")
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    static class AutoCommit {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid", properties = "enable.auto.commit=true")
        void handle(String order) { }
    }

    static class Uncommitted {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid", properties = "isolation.level=read_uncommitted")
        void handle(String order) { }
    }

    @KafkaListener(id = "wallet", topics = "paid")
    static class ByPayload {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaHandler
        void handle(String order) { }
    }

    static class Rival {
        @KafkaListener(id = "wallet", topicPattern = "pai.")
        void mail(String order) { }
    }

    static class RetryRival {
        @RetryableTopic(autoCreateTopics = "false")
        @KafkaListener(id = "wallet", topics = "paid")
        void mail(String order) { }
    }

    static class OtherInbox {
        @Idempotent(value = "mail", types = "paid")
        @KafkaListener(groupId = "wallet", topics = "paid")
        void handle(String order) { }
    }

    static class WithRemedies {
        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid", batch = "false", containerFactory = "plain",
            properties = "auto.offset.reset=earliest")
        @Transactional("transactionManager")
        public void handle(String order) {
            write("credit", order);
        }
    }

    @Lazy
    static class Late {
        @Idempotent(value = "wallet", types = "refunded")
        @KafkaListener(topics = "paid")
        void handle(String order) { }
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        NoTypes            | NoTypes.handle names no types
        IgnoresAmongAll    | has ignoredTypes, but takes every type
        Usual AllTypes     | one of them takes every type
        Usual SameType     | both take [paid]
        Usual OtherGroup   | their groups are 'refunds' and 'wallet'
        Usual OtherOptions | differ in [concurrency, mask, max.poll.records, topics]
        Result             | returns a result
        Asynchronous       | is @Async
        Retried            | is @Retryable
        Seeking            | is in a ConsumerSeekAware
        OwnTransaction     | leaves the inbox's transaction
        OtherManager       | with another manager
        Batch              | is a batch listener
        ByPattern          | needs the names of its topics
        RetryTopics        | neither retry topics
        ErrorHandler       | has an errorHandler
        TakesConsumer      | takes the Consumer
        TakesAttempt       | which only a container has
        TakesMessage       | takes an idem.Message
        NotRequired        | only for a controller
        Placeholder        | has a placeholder
        AutoCommit         | has enable.auto.commit=true
        Uncommitted        | has isolation.level=read_uncommitted
        ByPayload          | has no effect on a @KafkaHandler
        Usual Rival        | $Rival.mail read [paid] in the group 'wallet'
        Usual RetryRival   | $RetryRival.mail read [paid]
        Usual OtherInbox   | read [paid] in the group 'wallet', so each would miss events
        """)
    void forWhatTheMethodHas(String beans, String advice) {
        properties.remove("spring.kafka.listener.auto-startup");
        application.registerBean("swallow", KafkaListenerErrorHandler.class, () -> (message, error) -> null);
        application.registerBean("billing", JdbcTransactionManager.class, dataSource);
        assertStartFails(advice, Stream.of(beans.split(" "))
            .map(name -> ClassUtils.resolveClassName(getClass().getName() + "$" + name, null))
            .toArray(Class<?>[]::new));
    }

    @ParameterizedTest
    @CsvSource({
        "spring.kafka.consumer.auto-offset-reset, latest, has auto.offset.reset=latest",
        "spring.kafka.listener.type, batch, is a batch listener",
        "spring.kafka.producer.transaction-id-prefix, shop-, as for Kafka transactions"})
    void forAProperty(String name, String value, String advice) {
        properties.put(name, value);
        assertStartFails(advice, Usual.class);
    }

    @Test
    void forAnInterceptor() {
        application.registerBean(RecordInterceptor.class, () -> (record, consumer) -> record);
        assertStartFails("has a RecordInterceptor", Usual.class);
    }

    @Test
    void forARebalanceListener() {
        application.registerBean(ConsumerAwareRebalanceListener.class, () -> new ConsumerAwareRebalanceListener() { });
        assertStartFails("has a ConsumerRebalanceListener", Usual.class);
    }

    @Test
    void forAPostProcessorOfConsumers() {
        application.registerBean(DefaultKafkaConsumerFactoryCustomizer.class,
            () -> factory -> factory.addPostProcessor(consumer -> consumer));
        assertStartFails("has a ConsumerPostProcessor", Usual.class);
    }

    @Test
    void forARoutingDataSource() {
        dataSource = new LazyConnectionDataSourceProxy(new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return "north";
            }
        });
        assertStartFails("has a routing data source", Usual.class);
    }

    @Test
    void forARegistryOfTheApplication() {
        application.registerBean(KafkaListenerConfigurer.class,
            () -> registrar -> registrar.setEndpointRegistry(new KafkaListenerEndpointRegistry()));
        assertStartFails("KafkaListenerEndpointRegistry of your own", Usual.class);
    }

    @Test
    void forAnOrdinaryListenerInTheGroupOfAConsumerThatIsABean() {
        properties.remove("spring.kafka.listener.auto-startup");
        application.registerBean(InboxConsumer.class, () -> InboxConsumer.of(
            application.getBean(Idem.class).inbox("wallet", message -> { }),
            application.getBean(ConsumerFactory.class), "paid"));
        assertStartFails("the inbox 'wallet' and the listener", Rival.class);
    }

    @Test
    void aMethodCannotJoinAConsumerThatRuns() {
        properties.remove("spring.kafka.listener.auto-startup");
        launch(Usual.class, Late.class);
        assertMisuse("@Lazy(false)", () -> application.getBean(Late.class));
    }

    @Test
    void thePrintedRemediesHelp() throws Exception {
        properties.putAll(Map.of("spring.kafka.consumer.auto-offset-reset", "latest",
            "spring.kafka.listener.type", "batch"));
        application.registerBean(RecordInterceptor.class, () -> (record, consumer) -> record);
        application.registerBean("plain", ConcurrentKafkaListenerContainerFactory.class, () -> {
            var factory = new ConcurrentKafkaListenerContainerFactory<>();
            factory.setConsumerFactory(consumerFactory());
            factory.setAutoStartup(false);
            return factory;
        });
        launch(WithRemedies.class);
        Testing.deliver(wallet(), "paid", 7);
        awaitEffects("credit 7");
    }

    @SuppressWarnings("unchecked")
    private ConsumerFactory<Object, Object> consumerFactory() {
        return application.getBean(ConsumerFactory.class);
    }

    private void assertStartFails(String advice, Class<?>... beans) {
        assertMisuse(advice, () -> launch(beans));
    }

    private static void assertMisuse(String advice, Executable action) {
        Throwable cause = Fault.causes(assertThrows(RuntimeException.class, action)).getLast();
        assertInstanceOf(Misuse.class, cause, cause.toString());
        assertTrue(cause.getMessage().contains(advice), cause.getMessage());
    }
}
