package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.Inbox.Outcome;
import idem.conformance.Effect;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.converter.JacksonJsonMessageConverter;
import org.springframework.kafka.support.converter.RecordMessageConverter;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.objenesis.SpringObjenesis;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.validation.annotation.Validated;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.json.JsonMapper;

/** What an annotated method gets. test/t/inbox has it on real brokers. */
class ListenerTest extends ListenerCase {
    private static final AtomicBoolean IS_BROKEN = new AtomicBoolean();

    /** Spring alone would pass the whole JSON to this constructor. */
    public record Order(String orderId) { }

    public record Refund(String orderId, long cents) { }

    static class Wallet {
        @Idempotent(value = "wallet", types = {"paid", "topped-up"}, ignoredTypes = "viewed")
        @KafkaListener(topics = "paid")
        void credit(Order order) {
            write("credit", order.orderId());
        }

        @Idempotent(value = "wallet", types = "refunded", ignoredTypes = "viewed")
        @KafkaListener(topics = "paid")
        void debit(Refund refund) {
            write("debit", refund.orderId() + " " + refund.cents());
        }
    }

    abstract static class Generic<T> {
        @Idempotent(value = "wallet", types = "variable")
        @KafkaListener(topics = "paid")
        void ofVariable(T order) {
            write("variable", order.toString());
        }
    }

    static class OtherParameters extends Generic<Order> {
        @Idempotent(value = "wallet", types = "validated")
        @KafkaListener(topics = "paid")
        void validated(@Header("ce_type") String type, @Validated Order order) {
            write(type, order.toString());
        }

        @Idempotent(value = "wallet", types = "wrapped")
        @KafkaListener(topics = "paid")
        void wrapped(org.springframework.messaging.Message<Order> message) {
            write("wrapped", message.getPayload().toString());
        }

        @Idempotent(value = "wallet", types = "raw")
        @KafkaListener(topics = "paid")
        void raw(org.springframework.messaging.Message<?> message) {
            write("raw", message.getPayload().toString());
        }
    }

    static class WithHeaders {
        @Idempotent(value = "wallet", maxAttempts = 1)
        @KafkaListener(id = "purse", topics = "paid")
        void handle(@Payload(required = false) List<Order> orders, @Header("ce_type") String type,
                @Header(KafkaHeaders.RECEIVED_KEY) String key, @Header(KafkaHeaders.OFFSET) long offset,
                @Header(KafkaHeaders.RECEIVED_TIMESTAMP) long time, @Header(KafkaHeaders.GROUP_ID) String group,
                Acknowledgment acknowledgment) {
            acknowledgment.acknowledge();
            write(type, IS_BROKEN.get() ? "invalid" : orders + " " + List.of(key, offset, time, group));
        }
    }

    static class WithDeserializers {
        private static final String GUARDED_JSON = """
            value.deserializer=org.springframework.kafka.support.serializer.ErrorHandlingDeserializer
            spring.deserializer.value.delegate.class=org.springframework.kafka.support.serializer.\
            JacksonJsonDeserializer
            spring.json.value.default.type=idem.ListenerTest$Order""";

        @Idempotent(value = "wallet", types = "paid", ordered = false)
        @KafkaListener(topics = "paid", properties = GUARDED_JSON)
        void credit(ConsumerRecord<String, Order> record) {
            write("credit", record.value() == null ? "tombstone" : record.value().orderId());
        }

        @Idempotent(value = "wallet", types = "counted", ordered = false)
        @KafkaListener(topics = "paid")
        void count(int number) {
            write("count", Integer.toString(number));
        }
    }

    static class WithJpa {
        private final EntityManager entities =
            SharedEntityManagerCreator.createSharedEntityManager(spring.getBean(EntityManagerFactory.class));

        @Idempotent(value = "wallet", types = "paid")
        @KafkaListener(topics = "paid")
        @Transactional
        public void credit(Order order) throws IOException {
            entities.persist(new Effect("credit", order.orderId()));
            if (IS_BROKEN.get()) {
                entities.flush();
                throw new IOException("after the write");
            }
        }
    }

    static class WithOptions {
        @Idempotent(value = "wallet", types = "paid", mask = "card", maxAttempts = 2, eventId = "byValue")
        @KafkaListener(topics = "paid", filter = "notTests")
        void credit(Order order) {
            write("credit", order.orderId());
        }
    }

    static class Ordinary {
        @KafkaListener(id = "mail", topics = "paid")
        void mail(String order) { }
    }

    record ThatHandles(Idem idem) {
        @KafkaListener(id = "mail", topics = "paid", autoStartup = "true")
        void handle(ConsumerRecord<byte[], byte[]> record) {
            idem.inbox("wallet", message -> write("credit", "a")).handle(Message.from(record));
        }
    }

    @AfterEach
    void repair() {
        IS_BROKEN.set(false);
    }

    @Test
    void withoutSettingsEachTypeReachesItsMethodAsJson() throws Exception {
        launch(Wallet.class);
        assertEquals(Outcome.APPLIED, Testing.deliver(wallet(), "paid", new Order("a")));
        Testing.deliver(wallet(), "topped-up", new Order("b"));
        Testing.deliver(wallet(), "refunded", new Refund("a", 5));
        assertEquals(Outcome.SKIPPED, Testing.deliver(wallet(), "viewed", new Order("c")));
        awaitEffects("credit a", "credit b", "debit a 5");
    }

    @Test
    void soItDoesHoweverThePayloadIsDeclared() throws Exception {
        launch(OtherParameters.class);
        for (String type : List.of("variable", "validated", "wrapped", "raw")) {
            Testing.deliver(wallet(), type, new Order("a"));
        }
        awaitEffects("raw {\"orderId\": \"a\"}", "validated Order[orderId=a]", "variable Order[orderId=a]",
            "wrapped Order[orderId=a]");
    }

    @Test
    void aDuplicateIsAppliedOnce() {
        launch(Wallet.class);
        handle(0, "paid", "{\"orderId\": \"a\"}");
        handle(0, "paid", "{\"orderId\": \"a\"}");
        awaitEffects("credit a");
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        cancelled | {"orderId": "a"}
        ''        | {"orderId": "a"}
        paid      | {"orderId":
        paid      | null
        paid      |
        refunded  | {"orderId": "a"}
        """)
    void anotherTypeOrAnUnreadablePayloadIsADeadLetterAtOnce(String type, String value) {
        launch(Wallet.class);
        handle(0, type, value);
        assertEquals(List.of(1, 0), List.of(count("idem.dead_letter WHERE attempts = 1"), count("effect")));
    }

    @Test
    void bootsMessageConverterStaysInCharge() throws Exception {
        var snakeCase = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).build();
        application.registerBean(RecordMessageConverter.class, () -> new JacksonJsonMessageConverter(snakeCase));
        launch(Wallet.class);
        Testing.deliver(wallet(), "paid", Map.of("order_id", "a"));
        handle(0, "paid", "no JSON");
        awaitEffects("credit a");
        assertEquals(1, count("idem.dead_letter WHERE attempts = 1"));
    }

    @Test
    void eachMethodHasItsOwnDeserializerWhoseHiddenFailureIsNoTombstone() {
        launch(WithDeserializers.class);
        handle(0, "paid", "no JSON");
        handle(1, "paid", "{\"orderId\": \"a\"}");
        handle(2, "paid", null);
        handle(3, "counted", "7");
        awaitEffects("count 7", "credit a", "credit tombstone");
        assertEquals(1, count("idem.dead_letter WHERE attempts = 1 AND value = 'no JSON'"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void aRequeuedLetterHasTheArgumentsOfItsMessage(boolean fails) {
        IS_BROKEN.set(fails);
        launch(WithHeaders.class);
        ConsumerRecord<byte[], byte[]> dated = record(1, "refunded", null);
        dated.headers().add("ce_time", "1970-01-01T01:00:05+01:00".getBytes(UTF_8));
        consume(wallet(), 1, 1).receive(List.of(record(0, "paid", "[{\"orderId\": \"a\"}]"), dated));
        await(() -> Map.of(0, 2L).equals(offsets));
        assertEquals(fails ? 2 : 0, letters("dead"));
        if (fails) {
            repair();
            requeueAll();
        }
        awaitEffects("paid [Order[orderId=a]] [k, 0, 1700000000123, purse]", "refunded null [k, 1, 5000, purse]");
    }

    @Test
    void itsOwnConsumerGivesEachRequeuedLetterToTheMethodOfItsType() {
        properties.remove("spring.kafka.listener.auto-startup");
        Inbox older = own.inbox("wallet", message -> Integer.parseInt("a bug"));
        older.handle(Message.from(record(0, "paid", "{\"orderId\": \"a\"}")));
        older.handle(Message.from(record(1, "refunded", "{\"orderId\": \"a\", \"cents\": 5}")));
        requeueAll();
        launch(Wallet.class);
        awaitEffects("credit a", "debit a 5");

        Inbox inbox = wallet();
        application.close();
        assertEquals(ConsumerStatus.State.STOPPED, inbox.status().state());
    }

    @Test
    void aTransactionalMethodWithJpaJoinsTheInboxsTransaction() throws Exception {
        launch(WithJpa.class);
        IS_BROKEN.set(true);
        assertThrows(IOException.class, () -> Testing.deliver(wallet(), "paid", new Order("a")));
        repair();
        Testing.deliver(wallet(), "paid", new Order("b"));
        awaitEffects("credit b");
        assertEquals(1, count("idem.inbox"));
    }

    @Test
    void theInboxHasTheAnnotationsOptionsAndTheListenerItsFilter() {
        application.registerBean("byValue", Inbox.EventId.class, () -> message -> text(message.value()).length());
        application.registerBean("notTests", RecordFilterStrategy.class,
            () -> record -> record.value().toString().contains("test"));
        launch(WithOptions.class);
        handle(0, "paid", "{\"orderId\": \"a\"}");
        handle(1, "paid", "{\"orderId\": \"b\"}");
        handle(2, "paid", "{\"orderId\": \"test\"}");
        handle(3, "paid", "{\"orderId\": \"invalid\", \"card\": \"4242\"}");
        awaitEffects("credit a");
        assertEquals(1, count("idem.dead_letter WHERE attempts = 2 AND encode(value, 'escape') NOT LIKE '%4242%'"));
    }

    @ParameterizedTest
    @CsvSource({"Wallet, , wallet", "Wallet, shop, shop", "WithHeaders, shop, purse"})
    void theGroupIsTheListenersOrElseTheInboxsName(String bean, String configured, String expected) throws Exception {
        if (configured != null) {
            properties.put("spring.kafka.consumer.group-id", configured);
        }
        launch(Class.forName("idem.ListenerTest$" + bean));
        assertEquals(List.of(expected), application.getBean(KafkaListenerEndpointRegistry.class)
            .getListenerContainers().stream().map(MessageListenerContainer::getGroupId).distinct().toList());
    }

    @Test
    void theRegistryStartsAndStopsItAndOtherListenersAreUntouched() {
        launch(WithHeaders.class, Ordinary.class);
        assertEquals(ConsumerStatus.State.STOPPED, wallet().status().state());
        container("purse").start();
        assertEquals(ConsumerStatus.State.WAITING_FOR_KAFKA, wallet().status().state());
        container("purse").stop();
        assertEquals(ConsumerStatus.State.STOPPED, wallet().status().state());

        var ordinary = assertInstanceOf(ConcurrentMessageListenerContainer.class, container("mail"));
        assertNull(ordinary.getCommonErrorHandler());
        assertEquals(Map.of(), ordinary.getContainerProperties().getKafkaConsumerProperties());
    }

    @Test
    void handleInAnOrdinaryListenerStopsItsContainerBeforeItsOffsetIsCommitted() {
        var client = new Client("earliest");
        client.receive(FIRST, 0, "a");
        var kafka = new DefaultKafkaConsumerFactory<>(Map.of("auto.offset.reset", "earliest")) {
            @Override
            @SuppressWarnings("unchecked")
            protected Consumer<Object, Object> createRawConsumer(Map<String, Object> settings) {
                return (Consumer<Object, Object>) (Consumer<?, ?>) client;
            }
        };
        application.registerBean(ConsumerFactory.class, () -> kafka);
        awaitLog(() -> launch(ThatHandles.class), "Put @Idempotent on the listener");
        await(client::closed);
        assertEquals(List.of(Map.of(), 0), List.of(offsets, count("effect")));
    }

    @Test
    void withAMockOfIdemItStaysOff() {
        properties.putAll(Map.of("spring.kafka.listener.auto-startup", true, "spring.kafka.consumer.group-id", "shop"));
        Idem withoutState = new SpringObjenesis().newInstance(Idem.class);
        application.registerBean("mock", Idem.class, () -> withoutState, definition -> {
            definition.setPrimary(true);
            definition.setDestroyMethodName("");
        });
        launch(WithHeaders.class);
        assertFalse(container("purse").isRunning());
    }

    @Test
    void aTestThatNamesNoListenerIsToldWhichThereAre() {
        launch(Wallet.class);
        var error = assertThrows(IllegalArgumentException.class,
            () -> Testing.inboxOf(application.getBean(Idem.class), "purse"));
        assertTrue(error.getMessage().contains("[wallet]"), error.getMessage());
    }
}
