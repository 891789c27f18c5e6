package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A key waits behind its dead letter. The topic "paid" has a record listener, and "refunded" a batch listener. */
class OrderedTest extends ContainerCase {
    private final Set<String> failing = ConcurrentHashMap.newKeySet();
    private final List<String> applied = new CopyOnWriteArrayList<>();
    private final AtomicInteger triesOfMasked = new AtomicInteger();
    private final Inbox inbox =
        own.inbox("wallet", this::apply).maxAttempts(1).mask("card").eventId(this::idOf);

    @ParameterizedTest
    @ValueSource(strings = {"paid", "refunded"})
    void heldMessagesFollowTheirLetterAndOneThatFailsHoldsTheRest(String topic) {
        failing.addAll(List.of("a1", "a3"));
        startWith(new Paid(inbox), new Refunded(inbox));
        member(topic).receive(List.of(keyed(topic, 0, "a1"), keyed(topic, 1, "a2")));
        member(topic).receive(List.of(keyed(topic, 2, "a3"), keyed(topic, 3, "b1"), keyed(topic, 4, "a4")));
        await(() -> member(topic).committedOffset == 5);
        awaitEffects("credit b1");

        repair("a1");
        handleRequeuedUntil(inbox,
            () -> count("idem.dead_letter WHERE message_id = 'a3' AND state = 'dead' AND attempts > 0") == 1);
        awaitEffects("credit a1", "credit a2", "credit b1");
        repair("a3");
        handleRequeuedUntil(inbox, () -> letters("applied") == 4);
        assertEquals(List.of("b1", "a1", "a2", "a3", "a4"), applied);
    }

    @ParameterizedTest
    @ValueSource(strings = {"paid", "refunded"})
    void aMessageThatCannotBeHeldWaitsUntilTheScheduleHasAppliedItsLetter(String topic) {
        startWith(new Paid(inbox), new Refunded(inbox));
        assertWaitsForItsLetter(() -> member(topic).receive(failingAndMasked(topic)), this::applyLetterBySchedule);
        await(() -> member(topic).committedOffset == 2);
    }

    @Test
    void handleTakesThatLetterItself() {
        List<Message> messages = failingAndMasked("paid").stream().map(Message::from).toList();
        assertWaitsForItsLetter(() -> CompletableFuture.runAsync(() -> inbox.handleBatch(messages)), () -> { });
    }

    /** Such a handler would apply the letter with the data of the waiting record. */
    @Test
    void consumeGivesThatLetterToNoHandlerThatIsMadeForTheWaitingRecord() {
        Runnable listener = () -> failingAndMasked("paid").forEach(record ->
            own.inbox("wallet", message -> credit(record.offset() == 0 ? "a1" : "a2"))
                .maxAttempts(1).mask("card").eventId(this::idOf).consume(record));
        assertWaitsForItsLetter(() -> CompletableFuture.runAsync(listener), this::applyLetterBySchedule);
    }

    /** The key's letters count as being applied, for which an InboxConsumer would wait. */
    @ParameterizedTest
    @ValueSource(strings = {"paid", "refunded"})
    void aListenerHoldsMessagesBehindARequeuedLetterThatNobodyTakes(String topic) throws SQLException {
        failing.add("a0");
        startWith(new Paid(inbox), new Refunded(inbox));
        member(topic).receive(List.of(keyed(topic, 0, "a0"), keyed(topic, 1, "a1")));
        await(() -> member(topic).committedOffset == 2);
        repair("a0");
        // Another instance applies that letter, which requeues the held one, and then stops.
        jdbc.queryForList(
            "SELECT inbox_apply('wallet', event_id) FROM inbox_take_after('wallet', NULL, NULL, NULL, NULL)");
        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.inbox_attempt SET retry_at = now() + interval '1 h'");
        assertTrue(jdbc.queryForObject("SELECT inbox_is_draining('wallet', ?::text, '{a}')", Boolean.class, topic));

        member(topic).receive(List.of(keyed(topic, 2, "a2"), keyed(topic, 3, "b0"), keyed(topic, 4, "a3")));
        await(() -> member(topic).committedOffset == 5);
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

    private void assertWaitsForItsLetter(Runnable delivery, Runnable afterRequeue) {
        failing.add("a1");
        String log = logOf(() -> {
            delivery.run();
            await(() -> triesOfMasked.get() > 1);
            repair("a1");
            afterRequeue.run();
            awaitEffects("credit a1", "credit a2");
        });
        assertEquals(List.of("a1", "a2"), applied);
        assertEquals(1, count("idem.dead_letter"));
        assertTrue(log.contains("the mask keeps it from being held"), log);
    }

    /** Until then, the waiting message is tried in vain. */
    private void applyLetterBySchedule() {
        int tries = triesOfMasked.get();
        await(() -> triesOfMasked.get() > tries + 1 || !applied.isEmpty());
        assertEquals(List.of(), applied);
        handleRequeuedUntil(inbox, () -> letters("applied") == 1);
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

    private static List<ConsumerRecord<Object, Object>> failingAndMasked(String topic) {
        ConsumerRecord<Object, Object> masked = keyed(topic, 1, "a2");
        masked.headers().add("card", BODY);
        return List.of(keyed(topic, 0, "a1"), masked);
    }

    /** Its key is the first character of its id, which it has only as its ce_type. */
    private static ConsumerRecord<Object, Object> keyed(String topic, long offset, String id) {
        var record = new ConsumerRecord<Object, Object>(topic, 0, offset, id.substring(0, 1), BODY);
        record.headers().add("ce_type", id.getBytes(UTF_8));
        return record;
    }
}
