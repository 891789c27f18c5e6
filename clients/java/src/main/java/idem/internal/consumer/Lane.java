package idem.internal.consumer;

import idem.internal.common.Pauses;
import idem.internal.inbox.Caller;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;

/**
 * Work that is done in order: that of one partition, the requeued letters, or an {@link Errand}. Each lane with work
 * has a thread, but only as many as the concurrency have a turn. A lane gives up its turn while it waits, so it holds
 * up no other.
 */
abstract class Lane implements Caller {
    private final Session session;
    private final Semaphore turns;
    private final Pauses ownPauses = new Pauses();
    private volatile boolean isAbandoned;
    private boolean hasTurn;
    private long turnBegan;     // of System.nanoTime

    Lane(Session session) {
        this.session = session;
        turns = session.turns();
    }

    /** Returns when there is no more work, and throws once the lane is ended. */
    abstract void work() throws InterruptedException;

    final ConsumerPlan plan() {
        return session.plan();
    }

    final boolean hasServerChanged() {
        return session.hasServerChanged();
    }

    /** Lets the open transaction finish, and cuts every wait short. */
    final void end() {
        ownPauses.end();
    }

    /** Ends it when nobody waits for it any longer, so that its open transaction begins no further effect. */
    final void abandon() {
        end();
        isAbandoned = true;
    }

    final boolean hasEnded() {
        return ownPauses.hasEnded();
    }

    final void takeTurn() throws InterruptedException {
        turns.acquireUninterruptibly();
        hasTurn = true;
        turnBegan = System.nanoTime();
        rest(Duration.ZERO);    // it may have been ended meanwhile
    }

    final void giveUpTurn() {
        if (hasTurn) {
            hasTurn = false;
            turns.release();
        }
    }

    final Duration turnSoFar() {
        return Duration.ofNanos(System.nanoTime() - turnBegan);
    }

    final void rest(Duration time) throws InterruptedException {
        Thread.interrupted();   // an effect may have left the flag set, and only end ends a lane
        ownPauses.pause(time);
    }

    /** However long a try takes to fail, as with a lock_timeout, the lanes that can go on get as much time. */
    final void pauseForOtherLanes(Duration time) throws InterruptedException {
        Duration owed = turns.hasQueuedThreads() ? turnSoFar() : Duration.ZERO;
        giveUpTurn();
        rest(owed.compareTo(time) > 0 ? owed : time);
    }

    @Override
    public final boolean isLane() {
        return true;
    }

    @Override
    public final void requireServer(String server) throws InterruptedException {
        session.noteServer(server);
        endIfServerHasChanged();
    }

    /** No one interrupts a lane's thread, and an overflow has unwound by now, so both are failures of the message. */
    @Override
    public final <T> T callHandler(Callable<T> handler) throws Exception {
        if (isAbandoned) {
            throw new InterruptedException("the consumer has stopped, or has given up this partition");
        }
        T result;
        try {
            result = handler.call();
        } catch (InterruptedException | StackOverflowError error) {
            throw new IllegalStateException(error);
        }
        endIfServerHasChanged();    // the old server may still take a commit, which the new one would not know of
        return result;
    }

    @Override
    public final void pause(Pauses ofApplication, Duration time) throws InterruptedException {
        pauseForOtherLanes(time);
        takeTurn();
    }

    private void endIfServerHasChanged() throws InterruptedException {
        if (hasServerChanged()) {
            abandon();
            throw new InterruptedException("the database's server has changed");
        }
    }
}
