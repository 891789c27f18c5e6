package idem.internal.requests;

import java.time.Duration;
import java.util.function.LongSupplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * How often a worker may begin a call, and which one. Without a window, each call that gets no answer is UNKNOWN, so
 * the worker slows down. It then takes the newest call, in case only the old ones fail.
 */
public final class Pace {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final int FAILURES_TO_SLOW_DOWN = 3;
    /** A streak begins with this many calls in a row that get no answer. */
    private static final int STREAK_LENGTH = 3;
    private static final long FIRST_PAUSE = Duration.ofSeconds(1).toNanos();
    private static final long LONGEST_PAUSE = Duration.ofSeconds(30).toNanos();

    private final String operation;
    private final LongSupplier nanoTime;
    private long failures;      // since the last answer, without those of calls that had failed before
    private long unanswered;    // since the last answer, with those
    private long streaks;       // since the last time that no call was due
    private int answers;        // since the last claim
    private long pause;         // 0: full speed
    private long pausedAt;

    public Pace(String operation, LongSupplier nanoTime) {
        this.operation = operation;
        this.nanoTime = nanoTime;
    }

    public synchronized boolean allowsCall() {
        return pause == 0 || nanoTime.getAsLong() - pausedAt >= pause;
    }

    /**
     * After a first streak, as at the end of an outage, the oldest calls go first again, since their windows end first.
     * A second streak shows that they are the problem.
     */
    public synchronized boolean takesNewest() {
        return unanswered >= STREAK_LENGTH || streaks >= 2;
    }

    /** The most calls for it: one more than were just answered, so that an outage meets few of them. */
    public synchronized int beginClaim() {
        int most = unanswered > 0 || pause != 0 ? 1 : answers + 1;
        answers = 0;
        return most;
    }

    public synchronized void noteNothingDue() {
        streaks = 0;
    }

    public synchronized void noteStart() {
        pauseFor(Math.min(2 * pause, LONGEST_PAUSE));
    }

    public synchronized void noteFailure() {
        countUnanswered();
        failures++;
        if (failures >= FAILURES_TO_SLOW_DOWN && pause == 0) {
            LOG.warn(operation + ": call after call gets no answer; slowing down until one does. "
                + "If only some tenants or endpoints fail, see independentFailures");
            pauseFor(FIRST_PAUSE);
        }
    }

    /** A few calls that fail again and again are no outage, and their own backoff holds them back. */
    public synchronized void noteRepeatedFailure() {
        countUnanswered();
    }

    /** After a try that has put nothing at risk. Calls that always fail would otherwise use up every turn. */
    public synchronized void giveTurnBack() {
        pausedAt = nanoTime.getAsLong() - pause;
    }

    /** Until the repair, each call may lose its result. Yet only another call can show that the fault is repaired. */
    public synchronized void noteFaultOfDeployment() {
        pauseFor(LONGEST_PAUSE);
    }

    public synchronized void noteAnswer() {
        if (pause != 0) {
            LOG.info(operation + ": a call has had an answer; back at full speed");
        }
        failures = 0;
        unanswered = 0;
        answers++;
        pauseFor(0);
    }

    private void countUnanswered() {
        unanswered++;
        if (unanswered == STREAK_LENGTH) {
            streaks++;
        }
    }

    private void pauseFor(long nanos) {
        pause = nanos;
        pausedAt = nanoTime.getAsLong();
    }
}
