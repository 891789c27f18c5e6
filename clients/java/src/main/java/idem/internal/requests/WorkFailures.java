package idem.internal.requests;

import static idem.internal.common.Redaction.redacted;

import idem.internal.common.Fault;
import idem.internal.transactions.SharedState;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Gives a worker's errors to the log and the error hook, since it has no caller to throw them to. */
final class WorkFailures {
    private static final Log LOG = LogFactory.getLog("idem");

    private final SharedState shared;
    private final String operation;
    private final AtomicReference<String> lastFault = new AtomicReference<>();
    private final AtomicReference<Throwable> firstMistake = new AtomicReference<>();

    WorkFailures(SharedState shared, String operation) {
        this.shared = shared;
        this.operation = operation;
    }

    /** Reports any error, and tells whether it is a configuration error, as a missing class is too. */
    boolean handle(Owner owner, Throwable error) {
        // A failure to store a result has the original as a suppressed exception.
        Throwable fault = Stream.concat(Stream.of(error), Stream.of(error.getSuppressed()))
            .filter(one -> one instanceof Error || Fault.of(one) == Fault.DEPLOYMENT).findFirst().orElse(null);
        if (fault == null) {
            report(owner, error);
            return false;
        }
        String line = (about(owner, fault) + " " + Fault.adviceOf(fault)).strip() + "; waiting for a repair";
        boolean isFirst = !line.equals(lastFault.getAndSet(line));
        LOG.error(line, isFirst ? redacted(fault) : null);
        if (isFirst) {
            callErrorHook(fault);
        }
        return true;
    }

    /** Has the next configuration error reported in full, even if it is the same again. */
    void noteRepair() {
        lastFault.set(null);
    }

    /** For a programming error of send, which stops the worker. */
    void noteMistake(Throwable mistake) {
        if (firstMistake.compareAndSet(null, mistake)) {
            LOG.error(operation + ": the worker stops, because send has a programming error: " + Fault.nameOf(mistake),
                redacted(mistake));
        }
    }

    /** The hook gets a mistake once the worker has ended, so that it can end the process without cutting off a call. */
    void noteEnd() {
        if (firstMistake.get() != null) {
            callErrorHook(firstMistake.get());
        }
    }

    /** The owner is null if the error concerns no record. */
    void report(Owner owner, Throwable error) {
        if (Fault.of(error) == Fault.TRANSIENT) {
            LOG.warn(about(owner, error) + "; trying again");
        } else {
            LOG.error(about(owner, error), redacted(error));
        }
        callErrorHook(error);
    }

    private void callErrorHook(Throwable error) {
        shared.callErrorHook(error instanceof Exception exception ? exception : new IllegalStateException(error));
    }

    private String about(Owner owner, Throwable error) {
        return operation + (owner == null ? "" : " " + owner.resourceId()) + ": " + Fault.nameOf(error);
    }
}
