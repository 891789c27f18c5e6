package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.MockConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetResetStrategy;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.AfterEach;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.support.DefaultLifecycleProcessor;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.serializer.SerializationUtils;

/** Tests that each start an application with real listener containers, whose consumers are Kafka's mocks. */
abstract class ContainerCase extends DatabaseCase {
    private static final Duration DEADLINE = Duration.ofSeconds(Long.getLong("deadline", 60));

    final Idem own = new Idem(jdbc.getDataSource(), new JdbcTransactionManager(jdbc.getDataSource()));
    final ConcurrentKafkaListenerContainerFactory<Object, Object> factory =
        new ConcurrentKafkaListenerContainerFactory<>();
    /** Those that a listener needs whose inbox the package can't infer. */
    final Map<String, Object> settings =
        new HashMap<>(Map.of("auto.offset.reset", "earliest", "isolation.level", "read_committed"));
    final AnnotationConfigApplicationContext application = new AnnotationConfigApplicationContext();
    CommonErrorHandler errorHandler = new IdemAutoConfiguration.Redelivery().idemErrorHandler();

    private final Map<String, Member> members = new ConcurrentHashMap<>();

    @EnableKafka
    static class WithListeners { }

    /** It is assigned partition 0 of its topic. */
    @SuppressWarnings({"deprecation", "removal"})   // Kafka 3 has only this constructor
    static final class Member extends MockConsumer<Object, Object> {
        volatile Map<String, Object> settings;
        volatile long committedOffset;
        volatile boolean hasPolled;
        volatile boolean hasUnsubscribed;
        volatile boolean mayJoin = true;
        volatile boolean hasPolledPaused;
        volatile Set<TopicPartition> stillListed = Set.of();    // though revoked, as with the new group protocol
        final Queue<Runnable> afterPoll = new ConcurrentLinkedQueue<>();

        Member() {
            super(OffsetResetStrategy.EARLIEST);
        }

        /** They come in one poll. */
        void receive(List<ConsumerRecord<Object, Object>> records) {
            schedulePollTask(() -> records.forEach(this::addRecord));
        }

        @Override
        public Set<TopicPartition> assignment() {
            Set<TopicPartition> listed = new HashSet<>(super.assignment());
            listed.addAll(stillListed);
            return listed;
        }

        @Override
        public ConsumerRecords<Object, Object> poll(Duration timeout) {
            hasPolled = true;
            hasPolledPaused |= !paused().isEmpty();
            if (mayJoin && assignment().isEmpty()) {
                var partition = new TopicPartition(subscription().iterator().next(), 0);
                updateBeginningOffsets(Map.of(partition, 0L));
                rebalance(List.of(partition));
            }
            LockSupport.parkNanos(Duration.ofMillis(10).toNanos());
            ConsumerRecords<Object, Object> records = super.poll(timeout);
            Optional.ofNullable(afterPoll.poll()).ifPresent(Runnable::run);
            return records;
        }

        @Override
        public void commitSync(Map<TopicPartition, OffsetAndMetadata> offsets, Duration timeout) {
            if (closed()) {
                throw new IllegalStateException("This consumer has already been closed.");
            }
            offsets.values().forEach(offset -> committedOffset = offset.offset());
        }

        @Override
        public Map<TopicPartition, OffsetAndMetadata> committed(Set<TopicPartition> partitions, Duration timeout) {
            return Map.of(partitions.iterator().next(), new OffsetAndMetadata(committedOffset));
        }

        @Override
        public void unsubscribe() {
            hasUnsubscribed = true;
            super.unsubscribe();
        }
    }

    @AfterEach
    void stopApplication() {
        application.close();
        own.close();
    }

    /** The tests' Idem is a second one, as for a second data source. */
    void startWith(Object... listeners) {
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(settings) {
            @Override
            protected Consumer<Object, Object> createRawConsumer(Map<String, Object> all) {
                Member member = member((String) all.getOrDefault("member", all.get("group.id")));
                member.settings = Map.copyOf(all);
                return member;
            }
        });
        application.registerBean("first", Idem.class,
            () -> new Idem(jdbc.getDataSource(), new JdbcTransactionManager(jdbc.getDataSource())));
        application.registerBean("second", Idem.class, () -> own,
            definition -> ((AbstractBeanDefinition) definition).setDefaultCandidate(false));
        application.getBeanFactory().registerSingleton("kafkaListenerContainerFactory", factory);
        factory.setApplicationEventPublisher(application);
        factory.setCommonErrorHandler(errorHandler);
        application.register(WithListeners.class, IdemAutoConfiguration.class);
        // By default, Spring waits only ten seconds for a bean to stop, and then goes on without an error.
        application.registerBean("lifecycleProcessor", DefaultLifecycleProcessor.class,
            definition -> definition.getPropertyValues().add("timeoutPerShutdownPhase", DEADLINE.toMillis()));
        for (Object listener : listeners) {
            application.registerBean(listener.getClass().getName(), Object.class, () -> listener);
        }
        application.refresh();
    }

    /** Creates its container after the application's start. */
    void startLate(MessageListener<Object, Object> listener) {
        startWith();
        var late = factory.createContainer("paid");
        late.getContainerProperties().setGroupId("wallet");
        late.setupMessageListener(listener);
        late.start();
    }

    Member member(String group) {
        return members.computeIfAbsent(group, absent -> new Member());
    }

    MessageListenerContainer container(String id) {
        return application.getBean(KafkaListenerEndpointRegistry.class).getListenerContainer(id);
    }

    /** Its effect is a row with the label and the message's value. */
    Inbox inbox(String name, String label) {
        return own.inbox(name, message -> write(label, text(message.value())));
    }

    static void write(String label, String value) {
        jdbc.update("INSERT INTO effect VALUES (gen_random_uuid(), ?, ?)", label, value);
    }

    /** The value is also its id and its ce_type. */
    static ConsumerRecord<Object, Object> event(String topic, long offset, String value) {
        var record = new ConsumerRecord<Object, Object>(topic, 0, offset, null, value.getBytes(UTF_8));
        record.headers().add("ce_id", value.getBytes(UTF_8)).add("ce_type", value.getBytes(UTF_8));
        return record;
    }

    /** What ErrorHandlingDeserializer makes of a record that it can't read. The id may be null. */
    static ConsumerRecord<Object, Object> unreadable(String id) {
        var record = new ConsumerRecord<>("paid", 0, 0, null, null);
        if (id != null) {
            record.headers().add("ce_id", id.getBytes(UTF_8));
        }
        SerializationUtils.deserializationException(record.headers(), BODY, new IllegalStateException(), false);
        return record;
    }

    /** Makes a requeued letter of such an event, with the offset as its key. */
    static void requeue(String name, String topic, long offset, String value) {
        Message message = Message.from(event(topic, offset, value));
        jdbc.queryForList("SELECT FROM inbox_fail(?::text, ?::text, 0, ?, 'bug', ?, ?, ?, ?::bytea[], 1)", name, topic,
            offset, message.eventId(), Long.toString(offset).getBytes(UTF_8), message.value(),
            message.headers().toArray(byte[][]::new));
        jdbc.queryForList("SELECT inbox_requeue(?::text, ?::text)", name, value);
    }

    /** Stands in for its schedule. One call ends after a second, however few letters it has applied by then. */
    static void handleRequeuedUntil(Inbox inbox, BooleanSupplier condition) {
        await(() -> {
            inbox.handleRequeued();
            return condition.getAsBoolean();
        });
    }

    static int letters(String state) {
        return count("idem.dead_letter WHERE state = '" + state + "'");
    }

    static void awaitEffects(String... expected) {
        await(() -> count("effect") >= expected.length);
        assertEquals(List.of(expected),
            jdbc.queryForList("SELECT (callback || ' ' || ref) COLLATE \"C\" FROM effect ORDER BY 1", String.class));
    }

    static void await(BooleanSupplier condition) {
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.getAsBoolean()) {
            assertTrue(System.nanoTime() - end < 0, "the deadline has passed");
            LockSupport.parkNanos(Duration.ofMillis(20).toNanos());
        }
    }

    static ConsumerStatus awaitState(Inbox inbox, ConsumerStatus.State state) {
        await(() -> inbox.status().state() == state);
        return inbox.status();
    }

    static void awaitLog(Runnable cause, String pattern) {
        var log = new ByteArrayOutputStream();
        logOf(log, () -> {
            cause.run();
            await(() -> Pattern.compile(pattern).matcher(log.toString(UTF_8)).find());
        });
    }

    static String text(Object bytes) {
        return new String((byte[]) bytes, UTF_8);
    }

    record Paid(Inbox inbox) {
        @KafkaListener(id = "paid", topics = "paid")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    record Refunded(Inbox inbox) {
        @KafkaListener(id = "refunded", topics = "refunded", batch = "true")
        void listen(List<ConsumerRecord<byte[], byte[]>> records) {
            inbox.consume(records);
        }
    }

    record Scripted(MessageListener<Object, Object> script) {
        @KafkaListener(id = "wallet", topics = "paid")
        void listen(ConsumerRecord<Object, Object> record) {
            script.onMessage(record);
        }
    }
}
