package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Map;
import org.junit.jupiter.api.Test;

/** Beside a poll loop of the application, handleRequeued applies the requeued letters. */
class RequeuedLettersTest extends ApplicationCase {
    private static final Inbox.Effect CREDIT = message -> write("credit", text(message.eventId()));

    @Test
    void withDefaultOptionsTheEffectGetsTheIdThatItsEventHad() {
        requeue("wallet", "paid", 0, "order-7:placed");
        own.inbox("wallet", CREDIT).handleRequeued();
        awaitEffects("credit order-7:placed");
    }

    @Test
    void itTakesTheLettersOfAllTopicsButOnlyOfItsName() {
        requeue("mail", "paid", 0, "m");
        requeue("wallet", "paid", 1, "p");
        requeue("wallet", "refunded", 2, "r");
        handleRequeuedUntil(own.inbox("wallet", CREDIT), () -> letters("applied") == 2);
        awaitEffects("credit p", "credit r");
        assertEquals(1, letters("requeued"));
    }

    @Test
    void aLetterOfATypeWithoutAnEffectStaysRequeued() {
        requeue("wallet", "paid", 0, "foreign");
        requeue("wallet", "paid", 1, "own");
        Inbox inbox = own.inboxByType("wallet", Map.of("own", CREDIT));
        String log = logOf(() -> handleRequeuedUntil(inbox, () -> letters("applied") == 1));
        awaitEffects("credit own");
        assertEquals(1, letters("requeued"));
        assertTrue(log.contains("passes over requeued dead letters of the type 'foreign'"), log);
    }
}
