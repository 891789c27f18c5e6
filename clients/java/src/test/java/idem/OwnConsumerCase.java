package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.consumer.ConsumerLoop;
import idem.internal.consumer.ConsumerPlan;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.MockConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetCommitCallback;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.AfterEach;

/** Tests of InboxConsumer, with Kafka's mock as its client. The tests of test/t have real brokers. */
abstract class OwnConsumerCase extends ApplicationCase {
    static final TopicPartition FIRST = new TopicPartition("paid", 0);
    static final TopicPartition SECOND = new TopicPartition("paid", 1);
    static final String NO_BROKER = "127.0.0.1:1";

    final List<Client> clients = new CopyOnWriteArrayList<>();
    final List<ConsumerLoop> loops = new ArrayList<>();
    final Map<Integer, Long> offsets = new ConcurrentHashMap<>();

    class Client extends MockConsumer<byte[], byte[]> {
        final AtomicInteger polls = new AtomicInteger();
        final Map<TopicPartition, OffsetAndMetadata> commits = new ConcurrentHashMap<>();
        volatile Runnable duringCommit = () -> { };
        volatile RuntimeException failure;      // of each poll, commit and close
        private ConsumerRebalanceListener member;

        Client() {
            this("none");
        }

        Client(String offsetReset) {
            super(offsetReset);
            updateBeginningOffsets(Map.of(FIRST, 0L, SECOND, 0L));
            schedulePollTask(() -> rebalance(List.of(FIRST, SECOND)));
        }

        /** The value is also the key, the id and the ce_type. */
        void receive(TopicPartition partition, long firstOffset, String... values) {
            schedulePollTask(() -> IntStream.range(0, values.length).forEach(n -> {
                byte[] value = values[n].getBytes(UTF_8);
                var record = new ConsumerRecord<>("paid", partition.partition(), firstOffset + n, value, value);
                record.headers().add("ce_id", value).add("ce_type", value);
                addRecord(record);
            }));
        }

        void receive(List<ConsumerRecord<byte[], byte[]>> records) {
            schedulePollTask(() -> records.forEach(this::addRecord));
        }

        /** For a poll task. As after an eviction from the group; the mock's own rebalance only revokes. */
        void lose(TopicPartition partition) {
            member.onPartitionsLost(List.of(partition));
        }

        void loseAndRegain(TopicPartition partition) {
            schedulePollTask(() -> {
                lose(partition);
                member.onPartitionsAssigned(List.of(partition));
            });
        }

        /** With the new group protocol, kafka-clients 4.2 can return a lost partition's record in the same poll. */
        void loseButReturn(ConsumerRecord<byte[], byte[]> record) {
            schedulePollTask(() -> {
                lose(new TopicPartition(record.topic(), record.partition()));
                addRecord(record);
            });
        }

        @Override
        public void subscribe(Collection<String> topics, ConsumerRebalanceListener listener) {
            member = listener;
            super.subscribe(topics, listener);
        }

        @Override
        public ConsumerRecords<byte[], byte[]> poll(Duration timeout) {
            failIfBroken();
            polls.incrementAndGet();
            LockSupport.parkNanos(Duration.ofMillis(10).toNanos());
            return super.poll(timeout);
        }

        @Override
        public void commitSync(Map<TopicPartition, OffsetAndMetadata> given, Duration timeout) {
            failIfBroken();
            commits.putAll(given);
            given.forEach((partition, offset) -> offsets.put(partition.partition(), offset.offset()));
        }

        @Override
        public Map<TopicPartition, OffsetAndMetadata> committed(Set<TopicPartition> partitions, Duration timeout) {
            return Map.copyOf(commits);
        }

        /** The partitions have all the records that a test will receive. */
        @Override
        public Map<TopicPartition, Long> endOffsets(Collection<TopicPartition> partitions, Duration timeout) {
            return partitions.stream().collect(Collectors.toMap(partition -> partition, _ -> Long.MAX_VALUE));
        }

        @Override
        public void commitAsync(Map<TopicPartition, OffsetAndMetadata> given, OffsetCommitCallback callback) {
            commitSync(given, Duration.ZERO);
            duringCommit.run();
            callback.onComplete(given, null);
        }

        @Override
        public void close(CloseOptions options) {
            super.close(options);
            failIfBroken();
        }

        private void failIfBroken() {
            if (failure != null) {
                throw failure;
            }
        }
    }

    @AfterEach
    void stopConsumers() {
        loops.forEach(loop -> loop.stop().join());
    }

    Client newClient() {
        return new Client();
    }

    Client consume(Inbox inbox, int concurrency, int batchSize) {
        return consume(inbox, concurrency, batchSize, List.of("paid"));
    }

    Client consume(Inbox inbox, int concurrency, int batchSize, List<String> topics) {
        return consume(inbox, concurrency, batchSize, topics, this::newClient);
    }

    Client consume(Inbox inbox, int concurrency, int batchSize, List<String> topics, Supplier<Client> opener) {
        String group = inbox.core().name().consumer();
        loops.add(ConsumerLoop.start(
            new ConsumerPlan(inbox.core(), NO_BROKER, group, topics, concurrency, batchSize), () -> {
                Client client = opener.get();
                clients.add(client);
                return client;
            }));
        return clients.get(clients.size() - 1);
    }

    /** A partition is paused until it has started, and its start takes a turn. */
    static Client started(Client client) {
        await(() -> !client.assignment().isEmpty() && client.paused().isEmpty());
        return client;
    }

    /** Its key is the first character of its id, and its offset the rest. */
    static ConsumerRecord<byte[], byte[]> keyed(TopicPartition partition, String id, String type) {
        var record = new ConsumerRecord<>(partition.topic(), partition.partition(), Long.parseLong(id.substring(1)),
            id.substring(0, 1).getBytes(UTF_8), BODY);
        record.headers().add("ce_id", id.getBytes(UTF_8)).add("ce_type", type.getBytes(UTF_8));
        return record;
    }

    /** Whether the poll thread has ended the lanes, and waits for the open transaction. */
    static boolean isLeaving() {
        return Thread.getAllStackTraces().values().stream().map(Arrays::toString)
            .anyMatch(stack -> stack.contains("LaneThreads.finish(") && stack.contains("CountDownLatch.await("));
    }

    static void requeueAll() {
        jdbc.queryForList("SELECT inbox_requeue('wallet', topic => 'paid')");
    }
}
