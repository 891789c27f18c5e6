package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.Inbox.Outcome;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** What an inbox without options does after a failure, a discard, an unknown type and an id of two sources. */
class InboxDefaultsTest extends ApplicationCase {
    private final List<String> applied = new ArrayList<>();
    private final Inbox inbox = own.inbox("wallet", this::apply);
    private String failing = "";
    private long offset;

    @Test
    void aLaterEventOfAKeyWaitsForTheDeadLetter() {
        failAndRequeuePaid();
        assertEquals(List.of("paid", "refunded"), applied);
    }

    @Test
    void unlessOrderIsTurnedOff() {
        inbox.ordered(false);
        failAndRequeuePaid();
        assertEquals(List.of("refunded", "paid"), applied);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aCorrectedCopySettlesTheDeadLetter(boolean isOrdered) {
        failing = "paid";
        inbox.ordered(isOrdered).handle(message("1", "paid", "/shop"));
        inbox.handle(message("1", "corrected", "/shop"));
        awaitEffects("credit corrected");
        assertEquals(1, letters("applied"));
    }

    @Test
    void aTypeWithoutAnEffectIsKeptForTheNextVersion() {
        own.inboxByType("wallet", Map.of("paid", this::apply))
            .handleBatch(List.of(message("1", "paid", "/shop"), message("2", "refunded", "/shop")));
        assertEquals(List.of(1, 1), List.of(count("effect"), letters("dead")));
        requeueAndApply();
        awaitEffects("credit paid", "credit refunded");
    }

    @Test
    void aDiscardedEventIsNotAppliedAfterARewind() {
        failing = "paid";
        Message paid = message("1", "paid", "/shop");
        inbox.handle(paid);
        jdbc.queryForList("SELECT inbox_discard('wallet', '1', reason => 'not wanted')");
        failing = "";
        assertEquals(List.of(Outcome.DUPLICATE), inbox.handleBatch(List.of(paid)));
        assertEquals(List.of(0, 1), List.of(count("effect"), letters("discarded")));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void anIdOfASecondSourceIsADeadLetterThatARequeueAppliesOnce(boolean inBatch) {
        List<Message> both = List.of(message("1001", "ordered", "/shop"), message("1001", "billed", "/billing"));
        if (inBatch) {
            inbox.handleBatch(both);
        } else {
            both.forEach(inbox::handle);
        }
        awaitEffects("credit ordered");
        String error = jdbc.queryForObject("SELECT error FROM idem.dead_letter WHERE attempts = 1", String.class);
        assertTrue(error.matches("ID009: .*another ce_source.*Requeue.*"), error);

        requeueAndApply();
        assertEquals(List.of(Outcome.DUPLICATE, Outcome.DUPLICATE), inbox.handleBatch(both));
        awaitEffects("credit billed", "credit ordered");
    }

    @Test
    void aRequeuedLetterKeepsItsSource() {
        failing = "ordered";
        inbox.handle(message("1001", "ordered", "/shop"));
        requeueAndApply();
        assertEquals(List.of(Outcome.DEAD), inbox.handleBatch(List.of(message("1001", "billed", "/billing"))));
    }

    @Test
    void aUuidIsOneEventWhateverItsSource() {
        assertSecondSourceIsADuplicate(UUID.randomUUID().toString());
    }

    @Test
    void andSoIsTheIdThatAFunctionFinds() {
        inbox.eventId(message -> message.header("ce_id"));
        assertSecondSourceIsADuplicate("1001");
    }

    @Test
    void andAnIdThatTheCallerHasPutInPlaceOfTheHeaders() {
        List<Message> both = Stream.of("/shop", "/mirror").map(source -> message("1", "ordered", source))
            .map(sent -> new Message("paid", 0, sent.offset(), "1001", sent.key(), BODY, sent.headers())).toList();
        assertEquals(List.of(Outcome.APPLIED, Outcome.DUPLICATE), inbox.handleBatch(both));
        assertEquals(List.of(1, 0), List.of(count("effect"), count("idem.dead_letter")));
    }

    private void assertSecondSourceIsADuplicate(String id) {
        inbox.handle(message(id, "ordered", "/shop"));
        assertEquals(List.of(Outcome.DUPLICATE), inbox.handleBatch(List.of(message(id, "ordered", "/mirror"))));
        assertEquals(List.of(1, 0), List.of(count("effect"), count("idem.dead_letter")));
    }

    private void failAndRequeuePaid() {
        failing = "paid";
        List.of(message("1", "paid", "/shop"), message("2", "refunded", "/shop")).forEach(inbox::handle);
        requeueAndApply();
        awaitEffects("credit paid", "credit refunded");
    }

    private void requeueAndApply() {
        failing = "";
        jdbc.queryForList("SELECT inbox_requeue('wallet', topic => 'paid')");
        handleRequeuedUntil(inbox, () -> count("idem.open_letters") == 0);
    }

    private void apply(Message message) {
        String type = text(message.header("ce_type"));
        if (failing.equals(type)) {
            throw new IllegalArgumentException("a bug");
        }
        write("credit", type);
        applied.add(type);
    }

    /** All have the same key. */
    private Message message(String id, String type, String source) {
        List<byte[]> headers = Stream.of("ce_id", id, "ce_type", type, "ce_source", source)
            .map(part -> part.getBytes(UTF_8)).toList();
        offset++;
        return new Message("paid", 0, offset, id, "order-7", BODY, headers);
    }
}
