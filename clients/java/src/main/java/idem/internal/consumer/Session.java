package idem.internal.consumer;

import java.util.concurrent.Semaphore;

/**
 * A consumer's time on one server of its database. Another server may lack the last commits, so none of a session's
 * lanes goes on there. The consumer begins a new session instead, which asks anew where each partition starts.
 */
final class Session {
    private final ConsumerPlan plan;
    private final Semaphore turns;
    private final LaneThreads threads;
    private final String server;
    private volatile boolean hasServerChanged;

    Session(ConsumerPlan plan, Semaphore turns, LaneThreads threads, String server) {
        this.plan = plan;
        this.turns = turns;
        this.threads = threads;
        this.server = server;
    }

    ConsumerPlan plan() {
        return plan;
    }

    Semaphore turns() {
        return turns;
    }

    LaneThreads threads() {
        return threads;
    }

    /** What inbox_server() was at the beginning. */
    String server() {
        return server;
    }

    /** Takes what inbox_server() has returned in a lane's transaction. */
    void noteServer(String found) {
        if (!server.equals(found)) {
            hasServerChanged = true;
        }
    }

    boolean hasServerChanged() {
        return hasServerChanged;
    }
}
