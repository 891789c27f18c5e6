package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.Inbox.Outcome;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.TransactionDefinition;

/** {@link Testing} hands an event to an inbox once. */
class DeliverTest extends DatabaseCase {
    private final List<Message> seen = new ArrayList<>();
    private final Inbox inbox = idem.inboxByType("deliver", Map.of("placed", seen::add));

    @Test
    void anEmittedEventArrivesAsFromTheRelay() throws Exception {
        UUID id = emit(Event.of("orders", 7, "placed", Map.of("item", "thé")).headers(Map.of("tenant", "eu")));
        assertEquals(Outcome.APPLIED, Testing.deliver(inbox, id));
        assertEquals(Outcome.DUPLICATE, Testing.deliver(inbox, id));

        assertEquals(1, seen.size());
        Message message = seen.get(0);
        assertEquals("orders", message.topic());
        assertEquals(List.of(id.toString(), id.toString(), "7", "{\"item\": \"thé\"}", "eu"), texts(
            message.eventId(), message.header("ce_id"), message.key(), message.value(), message.header("tenant")));
    }

    @Test
    void bytesAndTombstonesArriveUnchanged() throws Exception {
        byte[] bytes = {0, -1};
        Testing.deliver(inbox, emit(Event.of("orders", null, "placed", bytes)));
        Testing.deliver(inbox, "placed", bytes);
        Testing.deliver(inbox, emit(Event.of("orders", 7, "placed", null)));
        Testing.deliver(inbox, "placed", null);
        assertArrayEquals(new byte[][] {bytes, bytes, null, null}, seen.stream().map(Message::value).toArray());
        assertNull(seen.get(0).key());
    }

    @Test
    void anEventsOwnTypeHeaderWins() throws Exception {
        UUID id = emit(Event.of("orders", 7, "placed", "{}").headers(Map.of("ce_type", "other")));
        assertEquals(Outcome.SKIPPED, Testing.deliver(inbox.ignoredTypes("other"), id));
    }

    @Test
    void aMadeUpEventIsAlwaysNew() throws Exception {
        assertEquals(Outcome.APPLIED, Testing.deliver(inbox, "placed", Map.of("n", 1), 7));
        assertEquals(Outcome.APPLIED, Testing.deliver(inbox, "placed", Map.of("n", 1), 7));
        assertEquals(List.of("7", "{\"n\": 1}"), texts(seen.get(0).key(), seen.get(0).value()));
        assertEquals(0, count("idem.outbox"));
    }

    @Test
    void anUnknownIdIsNamed() {
        UUID id = UUID.randomUUID();
        String message = assertThrows(IllegalArgumentException.class, () -> Testing.deliver(inbox, id)).getMessage();
        assertTrue(message.contains("has no event " + id), message);
    }

    @Test
    void theEffectsErrorIsThrownAndLeavesNoTrace() throws Exception {
        UUID id = emit(Event.of("orders", 7, "placed", "{}"));
        for (Throwable error : List.of(new IOException(), new IllegalArgumentException(), new AssertionError())) {
            Inbox failing = idem.inbox("deliver", message -> {
                jdbc.update("INSERT INTO effect VALUES (gen_random_uuid(), 'effect', 'row')");
                if (error instanceof Exception exception) {
                    throw exception;
                }
                throw (Error) error;
            }).maxAttempts(1);
            assertSame(error, assertThrows(Throwable.class, () -> Testing.deliver(failing, id)));
        }
        assertEquals(List.of(0, 0, 0),
            Stream.of("effect", "idem.inbox_attempt", "idem.dead_letter").map(DatabaseCase::count).toList());
        assertEquals(Outcome.APPLIED, Testing.deliver(inbox, id));
    }

    private static UUID emit(Event event) {
        return transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(status -> idem.emit(event));
    }

    private static List<String> texts(byte[]... values) {
        return Stream.of(values).map(value -> new String(value, UTF_8)).toList();
    }
}
