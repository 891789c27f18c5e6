package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;

import idem.ConsumerStatus.State;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.DltHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.CommonContainerStoppingErrorHandler;
import org.springframework.kafka.listener.CommonDelegatingErrorHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.CommonMixedErrorHandler;
import org.springframework.kafka.listener.ConsumerAwareRecordRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.converter.ConversionException;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.util.backoff.FixedBackOff;

/** What a listener gets without settings, and what consume refuses. test/t/inbox/spring_defaults.pl uses a broker. */
class ListenerSettingsTest extends ContainerCase {
    private static final String REPEATED = "in the listener; trying again each second";

    private final Inbox inbox = inbox("wallet", "credit");

    record Retrying(Inbox inbox) {
        @RetryableTopic(attempts = "2", autoCreateTopics = "false")
        @KafkaListener(id = "wallet", topics = "paid")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }

        @DltHandler
        void tryOnceMore(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    record Repeated(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid")
        @KafkaListener(id = "refunded", topics = "refunded")
        @KafkaListener(id = "late", topics = "late", properties = "auto.offset.reset=latest")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    @BeforeEach
    void useSpringBootsDefaults() {
        settings.clear();
        settings.put("isolation.level", "read_uncommitted");
    }

    @ParameterizedTest
    @ValueSource(strings = {"paid", "another name"})
    void aListenerThatHoldsAnInboxReadsAllCommittedRecords(String name) {
        startWith(new Paid(inbox(name, "credit")));
        assertEquals("earliest read_committed", settingsOf("paid"));
        member("paid").receive(List.of(event("paid", 0, "a")));
        awaitEffects("credit a");
    }

    @Test
    void itKeepsTheResetThatTheApplicationChose() {
        settings.put("auto.offset.reset", "latest");
        startWith(new Paid(inbox));
        assertEquals("latest read_committed", settingsOf("paid"));
        member("paid").receive(List.of(event("paid", 0, "a")));
        awaitEffects("credit a");
    }

    @Test
    void aListenerThatMayHaveNoInboxKeepsItsReset() {
        startWith(new Paid(inbox("paid", "credit")), new Refunded(inbox("paid", "credit")),
            new BystandersTest.Emitter(own), new BystandersTest.Auditor(inbox));
        assertEquals(List.of("unset read_committed", "unset read_uncommitted", "unset read_uncommitted"),
            List.of(settingsOf("refunded"), settingsOf("emitter"), settingsOf("audit")));
    }

    @Test
    void aListenerThatHoldsNoInboxGetsNoErrorHandler() {
        errorHandler = null;
        startWith(new BystandersTest.Emitter(own), new Scripted(record -> { }));
        assertNull(errorHandlerOf("emitter"));
        assertNull(errorHandlerOf("wallet"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"retry", "dlt"})
    void theContainersOfRetryTopicsCountLikeTheMainOne(String suffix) {
        application.registerBean(KafkaTemplate.class,
            () -> new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of())));
        application.registerBean(ThreadPoolTaskScheduler.class);
        startWith(new Retrying(inbox));
        assertEquals("earliest read_committed", settingsOf("wallet-" + suffix));
        member("wallet-" + suffix).receive(List.of(event("paid-" + suffix, 0, "a")));
        awaitEffects("credit a");
    }

    @Test
    void andSoDoAllThoseOfOneMethod() {
        startWith(new Repeated(inbox));
        assertEquals(List.of("earliest read_committed", "latest read_committed"),
            List.of(settingsOf("refunded"), settingsOf("late")));
    }

    @ParameterizedTest
    @CsvSource({"idem, state, false", "idem, cast, false", "idem, conversion, false", "idem, state, true",
        "idem, cast, true", "none, state, false", "default, state, false", "default, state, true",
        "logging, state, false", "delegating, state, false", "delegate, state, false", "mixed, state, true"})
    void aRecordWaitsWhileTheListenerThrows(String handler, String kind, boolean inBatch) {
        errorHandler = handlerOf(handler);
        var failure = new AtomicReference<>(exceptionOf(kind));
        var tries = new AtomicInteger();
        Consumer<List<ConsumerRecord<Object, Object>>> script = records -> {
            tries.incrementAndGet();
            RuntimeException error = failure.get();
            if (error != null) {
                member("wallet").receive(records);      // the mock forgets what it has returned
                throw error;
            }
            inbox.consume(records);
        };
        startWith(inBatch ? new ListenerLossesTest.ScriptedBatch(script)
            : new Scripted(record -> script.accept(List.of(record))));
        awaitLog(() -> member("wallet").receive(List.of(event("paid", 0, "a"))), REPEATED);
        await(() -> tries.get() >= 2);
        awaitState(inbox, State.RETRYING);
        assertEquals(0, member("wallet").committedOffset);

        failure.set(null);
        awaitEffects("credit a");
        awaitState(inbox, State.WORKING);
    }

    @ParameterizedTest
    @CsvSource({"idem, state, 10", "idem, cast, 1", "none, state, 10", "default, state, 1", "unlimited, cast, 1"})
    void aListenerWithoutAnInboxSkipsItAsUsual(String handler, String kind, int usualTries) {
        errorHandler = handlerOf(handler);
        var tries = new AtomicInteger();
        var member = new AtomicReference<>(member("wallet"));
        startWith(new Scripted(record -> {
            if (tries.incrementAndGet() < usualTries) {
                member.get().receive(List.of(record));
            }
            throw exceptionOf(kind);
        }));
        member("wallet").receive(List.of(event("paid", 0, "a")));
        await(() -> member("wallet").committedOffset == 1);
        assertEquals(usualTries, tries.get());
    }

    @ParameterizedTest
    @ValueSource(strings = {"recoverer", "aware recoverer", "stopping", "safe delegating", "mixed"})
    void aHandlerThatDoesMoreThanLogStaysInCharge(String handler) {
        errorHandler = handlerOf(handler);
        startWith(new Paid(inbox));
        assertSame(errorHandler, errorHandlerOf("paid"));
        member("paid").receive(List.of(event("paid", 0, "a")));
        awaitEffects("credit a");
    }

    @Test
    void withKafkaTransactionsTheRollbackProcessorSkipsNothing() {
        var producers = new DefaultKafkaProducerFactory<>(Map.of("transactional.id", "unused"));
        factory.getContainerProperties().setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        factory.setAutoStartup(false);      // there is no broker for the producer
        errorHandler = null;
        startWith(new Paid(inbox));
        Object processor = new DirectFieldAccessor(container("paid")).getPropertyValue("afterRollbackProcessor");
        assertEquals(new IdemAutoConfiguration.Redelivery().idemAfterRollbackProcessor().getClass(),
            processor.getClass());
    }

    @Test
    @SuppressWarnings({"deprecation", "removal"})
    void withAnotherTransactionManagerTheApplicationsRollbackProcessorGetsTheRecord() {
        factory.getContainerProperties().setTransactionManager(new JdbcTransactionManager(jdbc.getDataSource()));
        factory.setAfterRollbackProcessor(new DefaultAfterRollbackProcessor<>(
            (record, error) -> write("recovered", record.topic()), new FixedBackOff(0, 0)));
        errorHandler = null;
        startWith(new BystandersTest.Bookkeeper(inbox));
        assertNull(errorHandlerOf("wallet"));
        member("audit").receive(List.of(event("paid", 0, "a")));
        awaitEffects("recovered paid");
    }

    @ParameterizedTest
    @CsvSource({", read_committed, idem, set auto.offset.reset=earliest",
        "earliest, read_uncommitted, idem, set isolation.level=read_committed",
        "earliest, read_committed, default, with a recoverer", "earliest, read_committed, logging, with a recoverer",
        "earliest, read_committed, delegating, with a recoverer",
        "earliest, read_committed, none, idemErrorHandler.*common-error-handler-bean-name"})
    void withAnUnknownInboxConsumeRefusesWhatIsUnsafeAndCommitsNothing(String reset, String isolation, String handler,
            String advice) {
        settings.compute("auto.offset.reset", (name, absent) -> reset);
        settings.put("isolation.level", isolation);
        errorHandler = handlerOf(handler);
        startWith(hiding(new AtomicReference<>(inbox)));
        awaitLog(() -> member("wallet").receive(List.of(event("paid", 0, "a"))),
            "(?s)(the listener 'wallet' may not call consume: [^\n]*" + advice + ".*){2}");
        assertEquals(State.RETRYING, inbox.status().state());
        application.close();
        await(member("wallet")::closed);
        assertEquals(List.of(0L, 0), List.of(member("wallet").committedOffset, count("effect")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"idem", "recoverer"})
    void butNotWhatIsSafe(String handler) {
        settings.putAll(Map.of("auto.offset.reset", "latest", "isolation.level", "read_committed"));
        errorHandler = handlerOf(handler);
        startWith(hiding(new AtomicReference<>(inbox)));
        String log = logOf(() -> {
            member("wallet").receive(List.of(event("paid", 0, "a")));
            awaitEffects("credit a");
        });
        assertFalse(log.contains("may not call consume"), log);
    }

    @Test
    void aContainerThatIsCreatedAfterTheStartIsCheckedToo() {
        startLate(inbox::consume);
        awaitLog(() -> member("wallet").receive(List.of(event("paid", 0, "a"))), "=earliest.*=read_committed");
        application.close();
        await(member("wallet")::closed);
        assertEquals(List.of(0L, 0), List.of(member("wallet").committedOffset, count("effect")));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void suchAContainerIsRetryingOnlyWhileItsListenerThrows(boolean afterConsume) {
        settings.putAll(Map.of("auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        var isBroken = new AtomicBoolean(true);
        var tries = new AtomicInteger();
        startLate(record -> {
            if (afterConsume) {
                inbox.consume(record);
            }
            if (isBroken.get()) {
                tries.incrementAndGet();
                member("wallet").receive(List.of(record));
                throw exceptionOf("state");
            }
            inbox.consume(record);
        });
        member("wallet").receive(List.of(event("paid", 0, "a")));
        await(() -> tries.get() >= 2);
        awaitState(inbox, State.RETRYING);

        isBroken.set(false);
        await(() -> member("wallet").committedOffset == 1);
        awaitState(inbox, State.WORKING);
    }

    /** The package does not look into an AtomicReference. */
    static Scripted hiding(AtomicReference<Inbox> hidden) {
        return new Scripted(record -> hidden.get().consume(record));
    }

    private String settingsOf(String member) {
        Map<String, Object> all = member(member).settings;
        return all.getOrDefault("auto.offset.reset", "unset") + " " + all.get("isolation.level");
    }

    private CommonErrorHandler errorHandlerOf(String id) {
        return ((AbstractMessageListenerContainer<?, ?>) container(id)).getCommonErrorHandler();
    }

    private CommonErrorHandler delegating(String usually, String afterIllegalState) {
        var handler = new CommonDelegatingErrorHandler(handlerOf(usually));
        handler.addDelegate(IllegalStateException.class, handlerOf(afterIllegalState));
        return handler;
    }

    private CommonErrorHandler handlerOf(String kind) {
        return switch (kind) {
            case "idem" -> errorHandler;
            case "default" -> new DefaultErrorHandler(new FixedBackOff(0, 0));
            case "logging" -> new CommonLoggingErrorHandler();
            case "recoverer" -> new DefaultErrorHandler((record, error) -> write("recovered", ""));
            case "aware recoverer" ->
                new DefaultErrorHandler((ConsumerAwareRecordRecoverer) (record, kafka, error) -> write("aware", ""));
            case "stopping" -> new CommonContainerStoppingErrorHandler();
            case "unlimited" -> new DefaultErrorHandler(new FixedBackOff(0, FixedBackOff.UNLIMITED_ATTEMPTS));
            case "delegating" -> new CommonDelegatingErrorHandler(handlerOf("default"));
            case "delegate" -> delegating("recoverer", "default");
            case "safe delegating" -> delegating("idem", "recoverer");
            case "mixed" -> new CommonMixedErrorHandler(handlerOf("recoverer"), handlerOf("default"));
            default -> null;
        };
    }

    /** After the last two, spring-kafka skips a record at once. */
    private static RuntimeException exceptionOf(String kind) {
        return switch (kind) {
            case "state" -> new IllegalStateException("this tenant is not known yet");
            case "cast" -> new ClassCastException();
            default -> new ConversionException("no JSON", new IllegalStateException());
        };
    }
}
