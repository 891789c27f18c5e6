package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.Inbox.Outcome;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** Effects by type and eventId, beyond the conformance cases. */
class OptionsTest extends ApplicationCase {
    private static final Inbox.Effect CREDIT = message -> write("credit", text(message.eventId()));

    @Test
    void aMapNeedsEffectsAndExcludesEventType() {
        assertRefused("an effect for each", () -> own.inboxByType("wallet", Map.of()));
        assertRefused("an effect for each", () -> own.inboxByType("wallet", Map.of("", CREDIT)));
        assertRefused("leave out eventType", () -> own.inboxByType("wallet", Map.of("a", CREDIT)).eventType("a"));
    }

    @Test
    void ignoredTypesNeedNoId() {
        Inbox inbox = own.inboxByType("wallet", Map.of("a", CREDIT)).ignoredTypes("b")
            .eventId(message -> Long.valueOf("no number"));
        assertEquals(List.of(Outcome.SKIPPED), inbox.handleBatch(List.of(message(0, "b"))));
        assertEquals(0, count("idem.dead_letter"));
    }

    @Test
    void afterTheFunctionIsRepairedTheLettersOfOneEventHaveOneEffect() {
        Inbox inbox = own.inbox("wallet", CREDIT).eventId(message -> Long.valueOf(text(message.value())));
        assertEquals(List.of(Outcome.APPLIED, Outcome.DEAD, Outcome.DEAD),
            inbox.handleBatch(List.of(message(0, "007"), message(1, "x"), message(2, "x"))));
        requeueUntil(inbox, "dead");
        requeueUntil(inbox.eventId(Message::value), "applied");
        awaitEffects("credit 7", "credit x");
    }

    @Test
    void aLetterThatFailsUnderItsNewIdStaysOneLetter() {
        Inbox inbox = inbox("wallet", "credit").maxAttempts(1).eventId(message -> null);
        inbox.handleBatch(List.of(message(0, "invalid"), message(1, "invalid")));
        requeueUntil(inbox.eventId(Message::value), "dead");
        assertEquals(2, count("idem.dead_letter"));
    }

    @Test
    void aMissingRightIsAConfigurationError() throws SQLException {
        String right = "EXECUTE ON FUNCTION idem_begin_messages";
        TestDatabase.execute(TestDatabase.NAME, "REVOKE " + right + " FROM " + TestDatabase.NAME);
        try {
            assertThrows(Unhandled.class, () -> own.inbox("wallet", CREDIT).handle(MESSAGE));
            assertEquals(0, count("effect") + count("idem.dead_letter"));
        } finally {
            TestDatabase.execute(TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        }
    }

    private static void requeueUntil(Inbox inbox, String state) {
        jdbc.queryForList("SELECT inbox_requeue('wallet', event_id::text) FROM idem.dead_letter");
        assertEquals(2, letters("requeued"));
        handleRequeuedUntil(inbox, () -> letters(state) == 2);
    }

    private static Message message(long offset, String value) {
        return Message.from(event("paid", offset, value));
    }
}
