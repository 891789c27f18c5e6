package idem.internal.consumer;

/** Why a member has to ask where a partition goes on. */
enum StartReason {
    /** It has just got the partition. */
    ASSIGNED,
    /** Kafka does not have the offset that was to be read next. */
    OUT_OF_RANGE,
    /** Kafka has lost records that were read, and may have given their offsets to others. */
    REPLACED
}
