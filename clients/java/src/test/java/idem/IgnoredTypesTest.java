package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.Inbox.Outcome;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** An inbox skips only the types that it names, and keeps all others that it has no effect for. */
class IgnoredTypesTest extends OwnConsumerCase {
    private static final String REMEDIES =
        "add a handler for it and requeue the letter, or list it in ignoredTypes and discard the letter";

    private final List<String> applied = new CopyOnWriteArrayList<>();
    private final Inbox.Effect credit = message -> {
        write("credit", text(message.eventId()));
        applied.add(text(message.eventId()));
    };
    private final Inbox older = own.inboxByType("wallet", Map.of("paid", credit)).ignoredTypes("viewed");
    private final Inbox newer = own.inboxByType("wallet", Map.of("paid", credit, "refunded", credit));

    @ParameterizedTest
    @ValueSource(ints = {1, 10})
    void anUnexpectedTypeWaitsForANewerInboxWhichAppliesItInOrder(int batchSize) {
        consume(older, 1, batchSize).receive(List.of(keyed(FIRST, "a0", "refunded"),
            keyed(FIRST, "a1", "paid"), keyed(FIRST, "a2", "refunded"), keyed(FIRST, "b3", "paid")));
        await(() -> Map.of(0, 4L).equals(offsets));
        assertEquals(1, count("idem.dead_letter WHERE attempts = 1 AND error LIKE '%''refunded''%requeue%'"));
        assertEquals(1, count("idem.dead_letter WHERE error LIKE '%" + REMEDIES + "%'"));
        assertEquals(2, count("idem.dead_letter WHERE held"));

        awaitLog(OwnConsumerCase::requeueAll, "'a0' from paid/0/0 stays requeued");
        loops.get(0).stop().join();
        consume(newer, 1, batchSize);
        await(() -> letters("applied") == 3);
        assertEquals(List.of("b3", "a0", "a1", "a2"), applied);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void theLetterOfAListedTypeStaysRequeuedUntilADiscardReleasesItsKey(boolean byConsumer) {
        List.of(keyed(FIRST, "a0", "viewed"), keyed(FIRST, "a1", "viewed"), keyed(FIRST, "a2", "paid"))
            .forEach(record -> newer.handle(Message.from(record)));
        requeueAll();
        awaitLog(byConsumer ? () -> consume(older, 1, 1) : older::handleRequeued, REMEDIES);
        assertEquals(List.of(1, 2, 0), List.of(letters("requeued"), letters("dead"), count("effect")));

        jdbc.queryForList("SELECT inbox_discard(consumer, event_id, reason => 'not needed') FROM idem.open_letters "
            + "WHERE event_type = 'viewed'");
        if (!byConsumer) {
            handleRequeuedUntil(older, () -> !applied.isEmpty());
        }
        awaitEffects("credit a2");
        assertEquals(List.of(2, 1), List.of(letters("discarded"), letters("applied")));
    }

    @Test
    void upToAHundredTypesThatArePassedOverAreLoggedOnce() {
        IntStream.range(0, 110).forEach(n -> requeue("wallet", "paid", n, "type/" + n));
        requeue("wallet", "paid", 110, "paid");
        String log = logOf(() -> handleRequeuedUntil(older, () -> !applied.isEmpty()));
        assertEquals(100, log.lines().filter(line -> line.contains("letters of the type 'type%2F")).count(), log);
    }

    @Test
    void anIgnoredTypeIsSkippedWithoutAWarning() {
        String log = logOf(() -> {
            consume(older, 1, 1).receive(FIRST, 0, "viewed", "paid");
            await(() -> Map.of(0, 2L).equals(offsets));
        });
        awaitEffects("credit paid");
        assertEquals(List.of(1, 0), List.of(count("idem.inbox"), count("idem.dead_letter")));
        assertFalse(log.contains("viewed"), log);
    }

    @Test
    void whatANewerInboxHasAppliedIsADuplicate() {
        newer.handle(message(0, "refunded"));
        assertEquals(List.of(Outcome.DUPLICATE, Outcome.SKIPPED, Outcome.DEAD),
            older.handleBatch(List.of(message(0, "refunded"), message(1, "viewed"), message(2, "shipped"))));
    }

    @Test
    void theEffectOfOneNamedTypeGetsNoOtherAndTheErrorShowsItSafely() {
        Inbox inbox = own.inbox("wallet", credit).eventType("paid");
        inbox.handle(Message.from(keyed(FIRST, "a0", "line\n" + "x".repeat(5000))));
        assertEquals(List.of(), applied);
        String error = jdbc.queryForObject("SELECT error FROM idem.dead_letter", String.class);
        assertTrue(error.contains("'line%0A" + "x".repeat(195) + "' is neither handled nor ignored"), error);
    }

    @Test
    void handleRequeuedLeavesTheLettersOfOtherTypesToAnotherInboxOfItsName() {
        requeue("wallet", "paid", 0, "viewed");
        requeue("wallet", "paid", 1, "refunded");
        requeue("wallet", "paid", 2, "paid");
        String log = logOf(() -> handleRequeuedUntil(older, () -> !applied.isEmpty()));
        assertEquals(List.of(1, 2), List.of(letters("applied"), letters("requeued")));
        assertTrue(log.contains("passes over requeued dead letters of the type 'refunded'"), log);

        handleRequeuedUntil(own.inboxByType("wallet", Map.of("viewed", credit)), () -> applied.size() == 2);
        assertEquals(List.of("paid", "viewed"), applied);
    }

    @Test
    void mistakesAreRefused() {
        assertRefused("takes every type", () -> own.inbox("wallet", credit).ignoredTypes("viewed"));
        assertRefused("'paid' has an effect", () -> older.ignoredTypes("viewed", "paid"));
        assertRefused("names of event types", () -> older.ignoredTypes("viewed", null));
        assertRefused("names of event types", () -> older.ignoredTypes(""));

        Inbox ofOneType = own.inbox("wallet", credit).eventType("paid").ignoredTypes("viewed");
        assertRefused("'viewed' has an effect", () -> ofOneType.eventType("viewed"));
        assertRefused("takes every type", () -> ofOneType.eventType(null));
    }

    private static Message message(long offset, String type) {
        return Message.from(event("paid", offset, type));
    }
}
