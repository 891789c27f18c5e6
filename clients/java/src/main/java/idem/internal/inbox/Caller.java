package idem.internal.inbox;

import idem.Message;
import idem.internal.common.Pauses;
import java.time.Duration;
import java.util.concurrent.Callable;

/** The thread that runs an inbox's steps, which may have other duties while a message waits. */
public interface Caller {
    Caller WITHOUT_DUTIES = new Caller() { };

    /** Whether other partitions and letters go on while this thread's message waits or its letter is deferred. */
    default boolean isLane() {
        return false;
    }

    /** Gets the result of inbox_server() in a lane's transaction, and throws if that may not go on there. */
    default void requireServer(String server) throws InterruptedException { }

    /** Whether a transaction that the database has lost may have applied this delivered message. */
    default boolean isRedone(Message message) {
        return false;
    }

    /** Runs an effect, or the function that finds an event's id. */
    default <T> T callHandler(Callable<T> handler) throws Exception {
        return handler.call();
    }

    default void pause(Pauses pauses, Duration time) throws InterruptedException {
        pauses.pause(time);
    }
}
