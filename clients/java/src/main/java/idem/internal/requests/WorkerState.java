package idem.internal.requests;

/** What a worker is doing, for the health indicator. */
public enum WorkerState {
    /** An error has stopped it. */
    FAILED,
    /** It has not started yet, or was told to stop. */
    STOPPED,
    /** A callback has not returned for over a minute more than the call's timeout. */
    STALLED,
    /** Its last claim has met an outage. */
    WAITING_FOR_DATABASE,
    /** The database is a copy. */
    WAITING_IN_COPY,
    /** Its last claim has failed otherwise, as for a missing right. */
    RETRYING,
    /** It makes calls, or none is due. */
    WORKING
}
