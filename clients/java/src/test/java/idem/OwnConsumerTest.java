package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.ConsumerStatus.State;
import idem.internal.consumer.KafkaClients;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;

/** InboxConsumer's offsets, partitions and life cycle. */
class OwnConsumerTest extends OwnConsumerCase {
    @Test
    void eachEventIsAppliedOnceAndThenCommitted() {
        Inbox inbox = inbox("wallet", "credit");
        assertEquals(State.STOPPED, inbox.status().state());
        consume(inbox, 1, 10).receive(FIRST, 0, "a", "b", "a");
        await(() -> Map.of(0, 3L).equals(offsets));
        awaitEffects("credit a", "credit b");
        assertEquals(1, count("(SELECT DISTINCT xmin::text FROM effect) AS transactions"));
        awaitState(inbox, State.WORKING);
    }

    @Test
    void aFaultOfTheDeploymentHoldsUpOnlyItsPartitionUntilTheRepair() {
        var isBroken = new AtomicBoolean(true);
        Inbox inbox = failingAtB(isBroken);
        Client client = consume(inbox, 1, 1);
        client.receive(FIRST, 0, "a", "b", "c");
        awaitState(inbox, State.RETRYING);
        client.receive(SECOND, 0, "d");
        await(() -> Map.of(0, 1L, 1, 1L).equals(offsets));
        awaitEffects("credit a", "credit d");

        isBroken.set(false);
        await(() -> offsets.get(0) == 3);
        awaitEffects("credit a", "credit b", "credit c", "credit d");
        assertEquals(0, count("idem.dead_letter"));
    }

    @Test
    void aStopDuringAWaitCommitsOnlyWhatIsDone() {
        Inbox inbox = failingAtB(new AtomicBoolean(true));
        Client client = consume(inbox, 1, 1);
        client.receive(FIRST, 0, "a", "b", "c");
        awaitState(inbox, State.RETRYING);
        loops.get(0).stop().join();
        assertEquals(Map.of(0, 1L), offsets);
        assertTrue(client.closed());
        assertEquals(State.STOPPED, inbox.status().state());
    }

    @Test
    void aStopLetsTheOpenTransactionFinishAndBeginsNoOther() throws InterruptedException {
        var inEffect = new CountDownLatch(1);
        Inbox inbox = own.inbox("wallet", message -> {
            inEffect.countDown();
            await(OwnConsumerCase::isLeaving);
            write("credit", text(message.value()));
        });
        consume(inbox, 1, 1).receive(FIRST, 0, "a", "b");
        assertTrue(inEffect.await(1, TimeUnit.MINUTES));
        loops.get(0).stop().join();
        awaitEffects("credit a");
        assertEquals(Map.of(0, 1L), offsets);
    }

    @Test
    void aPartitionThatIsTakenAwayIsLeftAlone() {
        var isBroken = new AtomicBoolean(true);
        Inbox inbox = failingAtB(isBroken);
        Client client = consume(inbox, 1, 1);
        client.receive(FIRST, 0, "a", "b");
        awaitState(inbox, State.RETRYING);
        client.schedulePollTask(() -> client.rebalance(List.of(SECOND)));
        awaitState(inbox, State.WORKING);
        isBroken.set(false);
        client.receive(SECOND, 0, "d");
        await(() -> Map.of(0, 1L, 1, 1L).equals(offsets));
        awaitEffects("credit a", "credit d");
    }

    @Test
    void aWaitingPartitionIsPausedWhileTheMemberGoesOnPolling() {
        var isBroken = new AtomicBoolean(true);
        Client client = started(consume(failingAtB(isBroken), 1, 500));
        client.receive(FIRST, 0, IntStream.range(0, 2100).mapToObj(n -> "b").toArray(String[]::new));
        await(() -> client.paused().equals(Set.of(FIRST)));
        int polls = client.polls.get();
        await(() -> client.polls.get() > polls + 3);
        isBroken.set(false);
        await(() -> client.paused().isEmpty() && Map.of(0, 2100L).equals(offsets));
    }

    /** The mock goes on calling it paused, as a client of the new group protocol does for a moment. */
    @Test
    void aPausedPartitionThatIsTakenAwayIsNotResumed() {
        Client client = started(consume(failingAtB(new AtomicBoolean(true)), 1, 1));
        client.receive(FIRST, 0, IntStream.range(0, 1100).mapToObj(n -> "b").toArray(String[]::new));
        await(() -> client.paused().equals(Set.of(FIRST)));
        client.schedulePollTask(() -> client.rebalance(List.of(SECOND)));
        client.receive(SECOND, 0, "d");
        await(() -> offsets.containsKey(1) || !loops.get(0).isRunning());
        assertEquals(Map.of(1, 1L), offsets);
    }

    @Test
    void partitionsRunSideBySideOnlyUpToTheConcurrency() {
        var both = new CyclicBarrier(2);
        Client client = consume(own.inbox("wallet", message -> both.await(1, TimeUnit.MINUTES)), 2, 1);
        client.receive(FIRST, 0, "a");
        client.receive(SECOND, 0, "b");
        await(() -> count("idem.inbox") == 2);

        var running = new AtomicInteger();
        Client serial = consume(own.inbox("serial", message -> {
            write("running", Integer.toString(running.incrementAndGet()));
            LockSupport.parkNanos(Duration.ofMillis(50).toNanos());
            running.decrementAndGet();
        }), 1, 1);
        serial.receive(FIRST, 0, "a", "b");
        serial.receive(SECOND, 0, "c", "d");
        awaitEffects("running 1", "running 1", "running 1", "running 1");
    }

    @Test
    void onlyLettersOfItsTopicsAndTypesGoToTheEffect() {
        requeue("wallet", "other", 0, "b");
        requeue("wallet", "paid", 1, "c");
        requeue("wallet", "paid", 2, "a");
        Inbox.Effect credit = message -> write("credit", text(message.value()));
        consume(own.inboxByType("wallet", Map.of("a", credit, "b", credit)), 1, 1);
        awaitEffects("credit a");
        assertEquals(List.of(1, 2), List.of(letters("applied"), letters("requeued")));
        assertEquals(Map.of(), offsets);
    }

    @Test
    void anInterruptFlagThatAnEffectLeavesStopsNothing() {
        var tries = new AtomicInteger();
        Inbox inbox = own.inbox("wallet", message -> {
            write("credit", text(message.value()));
            Thread.currentThread().interrupt();
            if (tries.incrementAndGet() == 1) {
                throw new IllegalStateException();
            }
        });
        consume(inbox, 1, 1).receive(FIRST, 0, "a", "b");
        await(() -> Map.of(0, 2L).equals(offsets));
        awaitEffects("credit a", "credit b");
    }

    @Test
    void anErrorStopsItWithoutCommittingItsRecord() {
        Inbox inbox = own.inbox("wallet", message -> assertEquals("a", text(message.value())));
        consume(inbox, 1, 1).receive(FIRST, 0, "a", "b", "c");
        await(() -> !loops.get(0).isRunning());
        assertEquals(Map.of(0, 1L), offsets);
        assertEquals(State.STOPPED, inbox.status().state());
    }

    @Test
    void afterAMissingRightInKafkaItTriesAnotherClient() {
        Inbox inbox = inbox("wallet", "credit");
        Client client = consume(inbox, 1, 1);
        awaitState(inbox, State.WORKING);
        awaitLog(() -> client.setPollException(new TopicAuthorizationException(Set.of("paid"))),
            "waiting for a repair");
        await(() -> clients.size() == 2);
        clients.get(1).receive(FIRST, 0, "a");
        awaitEffects("credit a");
        assertTrue(client.closed());
    }

    @Test
    void afterAnUnexpectedReplyItTriesAnotherClientThoughTheOldOneThrowsAgain() {
        var unexpected = new IllegalStateException("Unexpected error code 7 while fetching");
        List<Exception> errors = new CopyOnWriteArrayList<>();
        own.onError(errors::add);
        Inbox inbox = own.inbox("wallet", message -> {
            clients.get(0).failure = unexpected;
            write("credit", text(message.value()));
        });
        Client client = consume(inbox, 1, 1);
        awaitLog(() -> client.receive(FIRST, 0, "a"), "Unexpected error code 7 while fetching; waiting for a repair");
        await(() -> clients.size() == 2);
        clients.get(1).receive(FIRST, 0, "a", "b");
        await(() -> Map.of(0, 2L).equals(offsets));
        awaitEffects("credit a", "credit b");
        assertEquals(List.of(unexpected), errors);
        awaitState(inbox, State.WORKING);
    }

    @Test
    void itStartsAndStopsWithTheContextAlsoWithoutABroker() {
        InboxConsumer consumer = InboxConsumer.of(inbox("wallet", "credit"), kafka(Map.of()), "paid");
        application.registerBean(InboxConsumer.class, () -> consumer);
        startWith();
        assertEquals(State.WAITING_FOR_KAFKA, consumer.status().state());
        assertRefused("each would miss events",
            InboxConsumer.of(inbox("wallet", "debit"), kafka(Map.of()), "paid")::start);
        application.stop();
        assertFalse(consumer.isRunning());
        application.start();
        assertEquals(State.WAITING_FOR_KAFKA, consumer.status().state());
        application.close();
        assertFalse(consumer.isRunning());
    }

    @Test
    void itOverridesWhatCouldLoseAnEvent() {
        Map<String, Object> given = Map.of("enable.auto.commit", true, "auto.offset.reset", "latest",
            "isolation.level", "read_uncommitted", "group.id", "shop", "security.protocol", "SSL");
        Map<String, Object> used = new KafkaClients(kafka(given)).settingsFor("wallet");
        used.keySet().retainAll(given.keySet());
        assertEquals(Map.of("enable.auto.commit", false, "auto.offset.reset", "none",
            "isolation.level", "read_committed", "group.id", "wallet", "security.protocol", "SSL"), used);
    }

    @Test
    void mistakesAreRefused() {
        Inbox inbox = inbox("wallet", "credit");
        InboxConsumer consumer = InboxConsumer.of(inbox, kafka(Map.of("group.id", "shop")), "paid");
        assertRefused("add group(\"wallet\")", consumer::start);
        assertThrows(IllegalArgumentException.class, () -> InboxConsumer.of(inbox, kafka(Map.of())));
        assertThrows(IllegalArgumentException.class, () -> consumer.concurrency(0));
        assertThrows(IllegalArgumentException.class, () -> consumer.batchSize(10_001));
    }

    private Inbox failingAtB(AtomicBoolean isBroken) {
        return own.inbox("wallet", message -> {
            if (isBroken.get() && "b".equals(text(message.value()))) {
                jdbc.execute("TABLE missing");
            }
            write("credit", text(message.value()));
        });
    }

    private static DefaultKafkaConsumerFactory<String, String> kafka(Map<String, Object> more) {
        var kafka = new DefaultKafkaConsumerFactory<>(more, new StringDeserializer(), new StringDeserializer());
        kafka.updateConfigs(Map.of("bootstrap.servers", NO_BROKER));
        return kafka;
    }
}
