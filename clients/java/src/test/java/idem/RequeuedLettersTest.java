package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

/** Beside a listener, only handleRequeued applies a requeued letter. */
class RequeuedLettersTest extends OwnConsumerCase {
    private static final Inbox.Effect CREDIT = message -> write("credit", text(message.eventId()));

    @Test
    void withoutItsScheduleALetterStaysRequeuedAndTheListenerRepeatsNothing() {
        List<String> heard = new CopyOnWriteArrayList<>();
        Inbox inbox = inbox("wallet", "credit");
        startWith(new Scripted(record -> {
            heard.add(text(record.value()));
            inbox.consume(record);
        }));
        requeue("wallet", "paid", 0, "a");
        member("wallet").receive(List.of(event("paid", 1, "b"), event("paid", 2, "c")));
        await(() -> member("wallet").committedOffset == 3);
        letAnotherConsumerTakeLetters();
        assertEquals(1, letters("requeued"));
        awaitEffects("credit b", "credit c");

        inbox.handleRequeued();
        awaitEffects("credit a", "credit b", "credit c");
        assertEquals(List.of("b", "c"), heard);
        assertEquals(3, member("wallet").committedOffset);
    }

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

    /** It looks for letters once a second, so any other thread that did would have had its turn too. */
    private void letAnotherConsumerTakeLetters() {
        consume(own.inbox("clock", message -> { }), 1, 1);
        for (String id : List.of("first", "second", "third")) {
            requeue("clock", "paid", 0, id);
            await(() -> count("idem.dead_letter WHERE consumer = 'clock' AND state = 'requeued'") == 0);
        }
    }
}
