package idem;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.function.BooleanSupplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Decides whether the package takes requeued letters from one database. A {@link LetterRoute} delivers them. */
final class RequeuedLetters {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration TURN = Duration.ofSeconds(1);
    private static final Duration GRACE_PERIOD = Duration.ofSeconds(5);

    private final Pauses pauses;
    private final DirectRoute directRoute;
    private final Set<String> leftToApplication = ConcurrentHashMap.newKeySet();
    private final Set<String> usingHandle = ConcurrentHashMap.newKeySet();
    private final ReadWriteLock openSteps = new ReentrantReadWriteLock();

    RequeuedLetters(Pauses pauses) {
        this.pauses = pauses;
        directRoute = new DirectRoute(pauses);
    }

    /** Repeats a step while it finds a letter, for about a second. Tells whether more may be waiting. */
    static boolean repeatForOneTurn(BooleanSupplier step) {
        long end = System.nanoTime() + TURN.toNanos();
        boolean found;
        do {
            found = step.getAsBoolean();
        } while (found && System.nanoTime() - end < 0);
        return found;
    }

    DirectRoute directRoute() {
        return directRoute;
    }

    void leaveToApplication(String consumer) {
        leftToApplication.add(consumer);
    }

    boolean isLeftToApplication(String consumer) {
        return leftToApplication.contains(consumer);
    }

    void noteHandle(String consumer) {
        usingHandle.add(consumer);
    }

    boolean usesHandle(String consumer) {
        return usingHandle.contains(consumer);
    }

    /** Returns the step's result, or false if the application is stopping or takes these letters itself. */
    boolean runIfAllowed(String consumer, BooleanSupplier step) {
        openSteps.readLock().lock();
        try {
            return !pauses.hasEnded() && !isLeftToApplication(consumer) && step.getAsBoolean();
        } finally {
            openSteps.readLock().unlock();
        }
    }

    /** Gives the letters that are being applied a few seconds to finish, with their hooks. */
    void awaitOpenSteps() {
        try {
            if (openSteps.writeLock().tryLock(GRACE_PERIOD.toMillis(), TimeUnit.MILLISECONDS)) {
                openSteps.writeLock().unlock();
            } else {
                LOG.warn("stopping without waiting any longer for requeued letters");
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
