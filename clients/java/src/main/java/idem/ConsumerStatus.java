package idem;

import java.time.Instant;

/**
 * What a consumer is doing, as {@link InboxConsumer#status} and {@link Inbox#status} report it. A liveness probe should
 * fail only for {@link State#STOPPED} and {@link State#STALLED}, since a restart cures no other state.
 *
 * <p>If a handler or a batch may rightly take over a minute, let the probe look at {@code since} too. Such a step is
 * logged each minute.
 *
 * @param state what the consumer is doing
 * @param since when that state began
 */
public record ConsumerStatus(State state, Instant since) {
    /**
     * The states of a consumer. If several apply, as to different threads or partitions, the one that is declared first
     * is reported.
     */
    public enum State {
        /** The consumer has not started yet, or has ended. */
        STOPPED,
        /** Your code has not returned for over a minute: a handler or a transaction hook. */
        STALLED,
        /** The database is unavailable, or has not answered for over a minute. */
        WAITING_FOR_DATABASE,
        /**
         * The database is a copy, such as a restored backup, so the consumer reads no events, which it would take from
         * the original's group. The log says what to do.
         */
        WAITING_IN_COPY,
        /**
         * The consumer is not in its group, because it is starting, can't reach the brokers or can't log in. It also
         * reports this while one of its topics does not exist. Kafka's client can take a minute to notice an outage.
         */
        WAITING_FOR_KAFKA,
        /**
         * A message waits for its next try, because it has failed, is blocked by another transaction, or has met a
         * configuration error such as a missing table. That includes a requeued dead letter that is blocked, a
         * partition that waits for the held dead letters of a key, and a configuration error at the consumer's start.
         */
        RETRYING,
        /** All is well. This includes a consumer that is idle or has no partitions. */
        WORKING
    }
}
