package idem.internal.consumer;

import java.util.Arrays;

/**
 * Where inbox_start has a partition go on.
 *
 * @param redoUntil a transaction that the database has lost may have applied the records before this offset
 */
record Start(Position position, long redoUntil) {
    /** Whether Kafka has given the offset of the last record that was done to this other one. */
    boolean isReplacedBy(long offset, byte[] fingerprint) {
        return position.lastOffset() != null && position.lastOffset() == offset
            && !Arrays.equals(position.lastRecord(), fingerprint);
    }
}
