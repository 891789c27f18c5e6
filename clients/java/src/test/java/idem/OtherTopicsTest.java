package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.inbox.LetterQueue;
import java.util.List;
import org.junit.jupiter.api.Test;

/** A letter of a topic that the listener does not read stays requeued. */
class OtherTopicsTest extends ContainerCase {
    @Test
    void alsoIfNoTopicIsReadAtAll() {
        LetterQueue queue = new LetterQueue(inbox("wallet", "credit").core().name());
        requeue("wallet", "old", 0, "a");
        assertTrue(queue.peek(List.of()).isEmpty());
        assertTrue(queue.peek(List.of("paid")).isEmpty());
        assertEquals("old", queue.peek(List.of("old")).orElseThrow().topic());
        assertEquals(1, letters("requeued"));
    }
}
