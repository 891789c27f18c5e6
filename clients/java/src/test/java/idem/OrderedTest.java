package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A key waits behind its dead letter. Tests with a batch size use an InboxConsumer, and the others handle. */
class OrderedTest extends OwnConsumerCase {
    private final Set<String> failing = ConcurrentHashMap.newKeySet();
    private final List<String> applied = new CopyOnWriteArrayList<>();
    private final AtomicInteger triesOfMasked = new AtomicInteger();
    private final Inbox inbox =
        own.inbox("wallet", this::apply).maxAttempts(1).mask("card").eventId(this::idOf);

    @ParameterizedTest
    @ValueSource(ints = {1, 10})
    void heldMessagesFollowTheirLetterAndOneThatFailsHoldsTheRest(int batchSize) {
        failing.addAll(List.of("a1", "a3"));
        Client client = consume(inbox, 1, batchSize);
        client.receive(List.of(keyed(0, "a1"), keyed(1, "a2")));
        client.receive(List.of(keyed(2, "a3"), keyed(3, "b1"), keyed(4, "a4")));
        await(() -> Map.of(0, 5L).equals(offsets));
        awaitEffects("credit b1");

        repair("a1");
        await(() -> count("idem.dead_letter WHERE message_id = 'a3' AND state = 'dead' AND attempts > 0") == 1);
        awaitEffects("credit a1", "credit a2", "credit b1");
        repair("a3");
        await(() -> letters("applied") == 4);
        assertEquals(List.of("b1", "a1", "a2", "a3", "a4"), applied);
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 10})
    void aMessageThatCannotBeHeldWaitsUntilItsLetterIsApplied(int batchSize) {
        assertWaitsForItsLetter(() -> consume(inbox, 1, batchSize).receive(failingAndMasked()));
        await(() -> Map.of(0, 2L).equals(offsets));
    }

    @Test
    void handleTakesThatLetterItself() {
        List<Message> messages = failingAndMasked().stream().map(Message::from).toList();
        assertWaitsForItsLetter(() -> CompletableFuture.runAsync(() -> inbox.handleBatch(messages)));
    }

    /** The key's letters count as being applied, for which an InboxConsumer would wait. */
    @Test
    void handleHoldsMessagesBehindARequeuedLetterThatNobodyTakes() throws SQLException {
        failing.add("a0");
        Stream.of(keyed(0, "a0"), keyed(1, "a1")).map(Message::from).forEach(inbox::handle);
        repair("a0");
        // Another instance applies that letter, which requeues the held one, and then stops.
        jdbc.queryForList(
            "SELECT inbox_apply('wallet', event_id) FROM inbox_take_after('wallet', NULL, NULL, NULL, NULL)");
        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.inbox_attempt SET retry_at = now() + interval '1 h'");
        assertTrue(jdbc.queryForObject("SELECT inbox_is_draining('wallet', 'paid', '{a}')", Boolean.class));

        inbox.handleBatch(Stream.of(keyed(2, "a2"), keyed(3, "b0"), keyed(4, "a3")).map(Message::from).toList());
        assertEquals(List.of("b0"), applied);
        assertEquals(List.of(1, 2), List.of(letters("requeued"), letters("dead")));

        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.inbox_attempt SET retry_at = now()");
        handleRequeuedUntil(inbox, () -> letters("applied") == 4);
        assertEquals(List.of("b0", "a1", "a2", "a3"), applied);
    }

    @Test
    void handleRequeuedLeavesALetterOfAnotherType() {
        requeue("wallet", "paid", 0, "foreign");
        requeue("wallet", "paid", 1, "own");
        inbox.eventType("own");
        handleRequeuedUntil(inbox, () -> !applied.isEmpty());
        awaitEffects("credit own");
        assertEquals(1, letters("requeued"));
    }

    /** Otherwise enough of them would use up each call's second. A take that is rolled back changes the row's xmax. */
    @Test
    void andItsNextCallDoesNotBeginWithThatLetterAgain() {
        String lastTake = "SELECT xmax::text FROM idem.dead_letter WHERE message_id = 'foreign'";
        requeue("wallet", "paid", 0, "foreign");
        String untaken = jdbc.queryForObject(lastTake, String.class);
        inbox.eventType("own").handleRequeued();
        String firstTake = jdbc.queryForObject(lastTake, String.class);
        assertNotEquals(untaken, firstTake);

        requeue("wallet", "paid", 1, "own");
        inbox.handleRequeued();
        assertEquals(List.of("own"), applied);
        assertEquals(firstTake, jdbc.queryForObject(lastTake, String.class));
    }

    private void assertWaitsForItsLetter(Runnable delivery) {
        failing.add("a1");
        String log = logOf(() -> {
            delivery.run();
            await(() -> triesOfMasked.get() > 1);
            repair("a1");
            awaitEffects("credit a1", "credit a2");
        });
        assertEquals(List.of("a1", "a2"), applied);
        assertEquals(1, count("idem.dead_letter"));
        assertTrue(log.contains("the mask keeps it from being held"), log);
    }

    private Object idOf(Message message) {
        if (message.header("card") != null && count("idem.dead_letter") == 1) {
            triesOfMasked.incrementAndGet();
        }
        return message.header("ce_type");
    }

    private void apply(Message message) {
        credit(text(message.eventId()));
    }

    private void credit(String id) {
        write("credit", failing.contains(id) ? "invalid" : id);
        applied.add(id);
    }

    private void repair(String id) {
        failing.remove(id);
        jdbc.queryForList("SELECT inbox_requeue('wallet', ?::text)", id);
    }

    private static List<ConsumerRecord<byte[], byte[]>> failingAndMasked() {
        ConsumerRecord<byte[], byte[]> masked = keyed(1, "a2");
        masked.headers().add("card", BODY);
        return List.of(keyed(0, "a1"), masked);
    }

    /** Its key is the first character of its id, which it has only as its ce_type. */
    private static ConsumerRecord<byte[], byte[]> keyed(long offset, String id) {
        var record = new ConsumerRecord<>("paid", 0, offset, id.substring(0, 1).getBytes(UTF_8), BODY);
        record.headers().add("ce_type", id.getBytes(UTF_8));
        return record;
    }
}
