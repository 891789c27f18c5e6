package idem.internal.inbox;

import idem.Message;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** The requeued letters that an inbox has left to another one of its name, and passes over for a while. */
final class ForeignLetters {
    /** By then, their own inbox has probably taken them. */
    private static final Duration FORGET_AFTER = Duration.ofMinutes(1);

    private final List<byte[]> ids = new ArrayList<>();
    private long lastAddedAt;

    synchronized void add(Message letter) {
        ids.add(letter.eventId());
        lastAddedAt = System.nanoTime();
    }

    synchronized List<byte[]> recentIds() {
        if (System.nanoTime() - lastAddedAt > FORGET_AFTER.toNanos()) {
            ids.clear();
        }
        return List.copyOf(ids);
    }
}
