package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import com.google.protobuf.InvalidProtocolBufferException;
import idem.ConsumerStatus.State;
import idem.internal.common.Fault;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.record.TimestampType;
import org.junit.jupiter.api.Test;

/** InboxConsumer with failed batches, transaction markers, errors, many partitions and a missing topic. */
class OwnConsumerEdgesTest extends OwnConsumerCase {
    private static final int LEADER_EPOCH = 7;

    private final List<String> begun = new CopyOnWriteArrayList<>();
    private final AtomicBoolean isRepaired = new AtomicBoolean();

    @Test
    void afterAFailedBatchEachMessageHasItsOwnOffsetAndALetterIsNotTriedAgain() {
        consume(scripted(), 1, 10).receive(FIRST, 0, "a", "malformed", "b", "missing");
        await(() -> begun.stream().filter("missing"::equals).count() >= 2);
        await(() -> Map.of(0, 3L).equals(offsets));
        assertEquals(List.of("a", "malformed", "a", "malformed", "b", "missing", "missing"),
            List.copyOf(begun).subList(0, 7));
    }

    @Test
    void aFailedBatchCommitsNothingWhileItsFirstMessageWaits() {
        consume(scripted(), 1, 10).receive(FIRST, 0, "missing", "a");
        await(() -> begun.size() >= 2);
        loops.get(0).stop().join();
        assertEquals(Map.of(), offsets);
    }

    @Test
    void aStopEndsAFailedBatchAfterTheOpenTransaction() {
        consume(scripted(), 1, 10).receive(FIRST, 0, "malformed", "slow", "a");
        await(() -> begun.contains("slow"));
        var stopped = loops.get(0).stop();
        await(OwnConsumerCase::isLeaving);
        isRepaired.set(true);
        stopped.join();
        awaitEffects("credit slow");
        assertEquals(Map.of(0, 2L), offsets);
    }

    @Test
    void aBatchThatOutlastsItsGraceBeginsNoFurtherEffect() {
        Client client = consume(scripted(), 1, 10);
        client.receive(FIRST, 0, "slow", "a");
        await(() -> begun.contains("slow"));
        awaitLog(() -> client.schedulePollTask(() -> client.rebalance(List.of(SECOND))), "does not wait any longer");
        client.receive(SECOND, 0, "b");
        awaitPolls(client);
        isRepaired.set(true);
        await(() -> Map.of(1, 1L).equals(offsets));
        assertEquals(List.of("slow", "b"), begun);
    }

    @Test
    void aLostPartitionThatComesBackGoesOnWithItsNewMessages() {
        Client client = consume(scripted(), 1, 10);
        client.receive(FIRST, 0, "slow", "old");
        await(() -> begun.contains("slow"));
        client.loseAndRegain(FIRST);
        client.receive(FIRST, 2, "new");
        awaitPolls(client);
        isRepaired.set(true);
        await(() -> Map.of(0, 3L).equals(offsets));
        assertEquals(List.of("slow", "new"), begun);
        awaitEffects("credit new");
    }

    @Test
    void aLateRecordOfALostPartitionIsNeitherAppliedNorCommitted() {
        Client client = consume(scripted(), 1, 10);
        client.receive(FIRST, 0, "slow", "old");
        await(() -> begun.contains("slow"));
        client.loseButReturn(keyed(FIRST, "k2", "late"));
        client.receive(SECOND, 0, "b");
        awaitPolls(client);
        isRepaired.set(true);
        await(() -> offsets.containsKey(1));
        loops.get(0).stop().join();
        assertEquals(Map.of(1, 1L), offsets);
        awaitEffects("credit b");
    }

    @Test
    void anOffsetThatIsReachedDuringACommitIsCommittedToo() {
        Client client = consume(scripted(), 1, 1);
        client.duringCommit = () -> {
            isRepaired.set(true);
            await(() -> begun.contains("missing"));
        };
        client.receive(FIRST, 0, "a", "slow", "missing");
        await(() -> Map.of(0, 2L).equals(offsets));
        awaitEffects("credit a", "credit slow");
    }

    @Test
    void thePositionIsCommittedOnlyWhenAllThatWasPolledIsDone() {
        Client client = started(consume(scripted(), 1, 1));
        client.receive(List.of(inFirst(0, "slow", BODY)));
        await(() -> begun.contains("slow"));
        client.schedulePollTask(() -> List.of(FIRST, SECOND).forEach(partition -> client.seek(partition, 6)));
        await(() -> offsets.containsKey(1));
        assertEquals(Map.of(1, 6L), offsets);

        isRepaired.set(true);
        await(() -> Map.of(0, 6L, 1, 6L).equals(offsets));
        assertEquals(new OffsetAndMetadata(6, Optional.of(LEADER_EPOCH), ""), client.commits.get(FIRST));
    }

    @Test
    void manyPartitionsShareTheReadAheadAndThoseThatWaitHoldUpNoOther() {
        List<TopicPartition> all = IntStream.range(0, 48).mapToObj(n -> new TopicPartition("paid", n)).toList();
        Client client = consume(scripted(), 1, 1);
        client.updateBeginningOffsets(all.stream().collect(Collectors.toMap(partition -> partition, partition -> 0L)));
        client.schedulePollTask(() -> client.rebalance(all));
        await(() -> client.assignment().size() == all.size() && client.paused().isEmpty());
        byte[] large = new byte[100_000];
        client.receive(IntStream.range(0, 10).mapToObj(n -> inFirst(n, "missing", large)).toList());
        await(() -> client.paused().equals(Set.of(FIRST)));
        client.receive(SECOND, 0, "a");
        awaitEffects("credit a");
    }

    @Test
    void anOverflowAndAnInterruptionCountAsAttempts() {
        consume(scripted().maxAttempts(1), 1, 10).receive(FIRST, 0, "overflow", "interrupted", "a");
        await(() -> offsets.getOrDefault(0, 0L) == 3 || !loops.get(0).isRunning());
        assertEquals(2, letters("dead"));
        awaitEffects("credit a");
    }

    @Test
    void anotherErrorReachesTheHookOnceTheConsumerHasEnded() {
        List<Exception> errors = new CopyOnWriteArrayList<>();
        var wasRunning = new AtomicBoolean();
        own.onError(error -> {
            wasRunning.set(loops.get(0).isRunning());
            errors.add(error);
        });
        consume(scripted(), 1, 1).receive(FIRST, 0, "unlinked");
        await(() -> !errors.isEmpty());
        assertInstanceOf(NoClassDefFoundError.class, errors.get(0).getCause());
        assertFalse(wasRunning.get());
    }

    @Test
    void aMissingTopicShowsInTheStatusWhileTheOthersAreConsumed() {
        Inbox inbox = scripted();
        awaitLog(() -> consume(inbox, 1, 1, List.of("paid", "piad")), "the topic 'piad' does not exist");
        clients.get(0).receive(FIRST, 0, "a");
        awaitEffects("credit a");
        assertEquals(State.WAITING_FOR_KAFKA, inbox.status().state());
        clients.get(0).updatePartitions("piad", List.of(new PartitionInfo("piad", 0, null, null, null)));
        awaitState(inbox, State.WORKING);
    }

    @Test
    void aBadProtobufIsMalformedAndKafkasRetriableErrorIsDoubtful() {
        assertEquals(Fault.MALFORMED, Fault.of(new IllegalStateException(new InvalidProtocolBufferException())));
        assertEquals(Fault.DOUBTFUL, Fault.of(new TimeoutException()));
    }

    private static ConsumerRecord<byte[], byte[]> inFirst(int offset, String type, byte[] value) {
        return new ConsumerRecord<>("paid", 0, offset, 0, TimestampType.CREATE_TIME, 0, 0, BODY, value,
            keyed(FIRST, "k" + offset, type).headers(), Optional.of(LEADER_EPOCH));
    }

    private static void awaitPolls(Client client) {
        int polls = client.polls.get();
        await(() -> client.polls.get() > polls + 1);
    }

    /** An event's type says what its effect does. */
    private Inbox scripted() {
        return own.inbox("wallet", message -> {
            String type = text(message.header("ce_type"));
            begun.add(type);
            switch (type) {
                case "malformed" -> throw new IllegalArgumentException();
                case "overflow" -> throw new StackOverflowError();
                case "interrupted" -> throw new InterruptedException();
                case "unlinked" -> throw new NoClassDefFoundError();
                case "missing" -> jdbc.execute("TABLE missing");
                default -> await(() -> !"slow".equals(type) || isRepaired.get());
            }
            write("credit", type);
        });
    }
}
