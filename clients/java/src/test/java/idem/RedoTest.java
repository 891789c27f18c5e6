package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.ConsumerStatus.State;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;

/** What InboxConsumer does when its database is on another server, which may lack the last commits. */
class RedoTest extends PositionCase {
    private static final String REFUSED = "ID010: the database has lost this message's effect";

    /** The two transaction managers wrap an error of COMMIT in different ways. */
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void lostEffectsAreRedoneFirstAndOneThatEmitsIsALetterAlsoForAListener(boolean hasJpa) {
        assertInstanceOf(JpaTransactionManager.class, spring.getBean(PlatformTransactionManager.class));
        append("a", "b", "emits", "c");
        consumeAllAndStop();
        loseCommitsFrom(1);
        append("emits anew");
        Inbox inbox = wallet(hasJpa ? idem : own);
        awaitLog(() -> consume(inbox, 1, 10), "goes on in paid-0 at offset 1, and not at its group's offset 4");
        await(() -> applied().contains("emits anew"));
        loops.getLast().stop().join();
        assertEquals(List.of("a", "b", "c", "emits anew"), applied());
        assertLetters(REFUSED);
        assertEquals(1, count("idem.dead_letter WHERE attempts = 1"));

        requeueAll();
        inbox.handleRequeued();
        assertLetters(REFUSED);
        assertEquals(1, count("idem.outbox"));
    }

    @Test
    void aRedoneLetterThatEmitsIsRefusedWhenTheConsumerTakesIt() {
        append("a", "emits");
        consumeAllAndStop();
        loseCommitsFrom(1);
        consume(wallet(own), 1, 1);
        await(() -> letters("dead") == 1);
        requeueAll();
        await(() -> letters("dead") == 1);
        assertLetters(REFUSED);
        assertEquals(0, count("idem.outbox"));
    }

    @Test
    void anIdleMemberNoticesTheChangeAndWaitsOutsideItsGroupWhileThatIsACopy() {
        append("a", "b");
        Inbox inbox = wallet(own);
        Client first = consume(inbox, 1, 10);
        await(() -> storedPosition().startsWith("2, "));
        try {
            asOwner("UPDATE idem.paused SET reason = 'restored copy'");
            loseCommitsFrom(1);
            awaitState(inbox, State.WAITING_IN_COPY);
            assertTrue(first.closed());
            assertEquals(List.of(first), clients);
        } finally {
            asOwner("DELETE FROM idem.paused; INSERT INTO idem.paused (reason) VALUES ('tests')");
        }
        await(() -> applied().equals(List.of("a", "b")));
    }

    /** Only the message's own transaction can notice, and Kafka never learns how far the member had come. */
    @Test
    void aNewerMessageWaitsForTheRedoThoughNoOffsetWasCommitted() {
        areCommitsFailing = true;
        offsets.put(0, 0L);
        append("a", "b", "emits");
        Client first = consumeWithLetterHeldUp();
        await(() -> storedPosition().startsWith("3, "));
        loseCommitsFrom(1);
        append("c");
        await(first::closed);
        assertFalse(begun.contains("c"));

        heldUp.clear();
        await(() -> applied().contains("c"));
        assertEquals(List.of("a", "b", "c"), applied().stream().filter(value -> !"letter".equals(value)).toList());
        assertLetters(REFUSED);
    }

    @Test
    void aFailureCountsNoAttemptOnAnotherServer() {
        heldUp.add("fails");
        append("fails");
        Client first = consumeWithLetterHeldUp();
        await(() -> begun.contains("fails"));
        asOwner(CHANGE_SERVER);
        heldUp.remove("fails");
        await(() -> first.closed() || letters("dead") > 0);
        assertLetters();
    }

    @Test
    void anOpenTransactionOfTheOldServerIsRolledBackAndTheChangeMakesNoLetter() {
        heldUp.add("emits late");
        append("emits", "emits late");
        consume(wallet(own), 1, 1);
        await(() -> begun.contains("emits late"));
        mayOpenClient = false;
        asOwner(CHANGE_SERVER);
        await(OwnConsumerCase::isLeaving);
        heldUp.clear();
        await(clients.getFirst()::closed);
        assertEquals(List.of(List.of("emits"), Map.of(0, 1L)), List.of(applied(), offsets));

        mayOpenClient = true;
        await(() -> applied().contains("emits late"));
        assertLetters();
        assertEquals(2, count("idem.outbox"));
    }

    /** The lane of the letters checks the server each second, unless it is in an effect. */
    private Client consumeWithLetterHeldUp() {
        heldUp.add("letter");
        requeue("wallet", "paid", 100, "letter");
        Client client = consume(wallet(own), 2, 1);
        await(() -> begun.contains("letter"));
        return client;
    }
}
