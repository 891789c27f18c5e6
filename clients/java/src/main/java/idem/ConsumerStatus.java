package idem;

import java.time.Instant;

/** What the consumer of an inbox is doing, and since when. */
public record ConsumerStatus(State state, Instant since) {
    /** The first one that applies to any listener or thread is that of the inbox. */
    public enum State {
        /** It has not started yet, or has ended. */
        STOPPED,
        /** An effect, a hook or the listener has not returned for over a minute. */
        STALLED,
        /** The database is unavailable, or has not answered for over a minute. */
        WAITING_FOR_DATABASE,
        /** It is not in its group. */
        WAITING_FOR_KAFKA,
        /** A message has failed or is blocked, and is not done yet. */
        RETRYING,
        /** Also when it is idle or has no partitions. */
        WORKING
    }
}
