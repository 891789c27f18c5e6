package idem;

import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * The thread that takes the requeued letters of inboxes in listeners.
 *
 * <p>On a quiet topic, the first call of consume may be hours away. So when a container starts, the thread also serves
 * each inbox that exists by then, until the application calls its handle or handleRequeued.
 */
final class RequeuedLetters {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration PERIOD = Duration.ofSeconds(1);

    private final Pauses pauses;
    private final Map<String, Inbox> expected = new ConcurrentHashMap<>();
    private final Map<String, Inbox> consuming = new ConcurrentHashMap<>();
    private volatile boolean hasContainer;
    private Thread thread;

    RequeuedLetters(Pauses pauses) {
        this.pauses = pauses;
    }

    void expect(String consumer, Inbox inbox) {
        if (!hasContainer) {
            expected.put(consumer, inbox);
        }
    }

    void leaveToApplication(String consumer) {
        expected.remove(consumer);
    }

    void takeForExpected() {
        hasContainer = true;
        start();
    }

    void takeFor(String consumer, Inbox inbox) {
        consuming.put(consumer, inbox);
        expected.remove(consumer);
        start();
    }

    private synchronized void start() {
        if (thread == null || !thread.isAlive()) {
            thread = new Thread(this::run, "idem-requeued");
            thread.setDaemon(true);
            thread.start();
        }
    }

    private void run() {
        try {
            while (true) {
                pauses.pause(PERIOD);
                consuming.values().forEach(RequeuedLetters::take);
                if (hasContainer) {
                    expected.values().forEach(RequeuedLetters::take);
                }
            }
        } catch (InterruptedException stopping) {
            LOG.debug("requeued letters wait for the next start", stopping);
        }
    }

    private static void take(Inbox inbox) {
        try {
            inbox.applyRequeued();
        } catch (Unhandled fault) {
            LOG.error((fault.getMessage() + " " + Fault.adviceOf(fault)).strip() + "; trying again");
        } catch (LinkageError | StackOverflowError | AssertionError error) {    // the other inboxes go on
            LOG.error("requeued letters: " + Fault.nameOf(error) + "; trying again");
        }
    }
}
