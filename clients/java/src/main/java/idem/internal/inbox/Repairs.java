package idem.internal.inbox;

import static idem.internal.common.Redaction.redacted;

import idem.Unhandled;
import idem.internal.common.Fault;
import idem.internal.transactions.SharedState;
import java.time.Duration;
import org.apache.commons.logging.LogFactory;

/** After a configuration error, a consumer neither skips the message nor ends. It waits for the repair. */
public final class Repairs {
    private static final Duration BETWEEN_TRIES = Duration.ofSeconds(2);

    private Repairs() { }

    /** Returns when the work is done, and throws if the consumer is stopped before that. */
    public static void repeatUntilDone(SharedState shared, Progress progress, Runnable work)
            throws InterruptedException {
        for (boolean isFirst = true; ; isFirst = false) {
            try {
                work.run();
                return;
            } catch (Unhandled fault) {
                if (fault.getCause() instanceof InterruptedException stopping) {
                    throw stopping;
                }
                String line = (fault.getMessage() + " " + Fault.adviceOf(fault)).strip() + "; waiting for a repair";
                LogFactory.getLog("idem").error(line, isFirst ? redacted(fault) : null);
                if (isFirst) {
                    shared.callErrorHook(fault.getCause() instanceof Exception original ? original : fault);
                }
            }
            progress.pause(BETWEEN_TRIES);
        }
    }
}
