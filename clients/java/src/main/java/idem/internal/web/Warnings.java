package idem.internal.web;

import static idem.internal.common.Redaction.redacted;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.LogFactory;

/** Remembers what an application has been warned of. A correct program may get a warning, so none refuses anything. */
final class Warnings {
    static final String GUIDE = "; see docs/existing-spring-service.md";

    private final Set<List<Object>> settled = ConcurrentHashMap.newKeySet();

    /** Keeps a check's own failure, as in an aborted transaction or without a library, from the application. */
    static void tryCheck(Runnable check) {
        try {
            check.run();
        } catch (RuntimeException | LinkageError error) {
            LogFactory.getLog("idem").debug("a check of @Idempotent could not be made", redacted(error));
        }
    }

    boolean isSettled(List<Object> subject) {
        return settled.contains(subject);
    }

    /** For a subject that needs no warning, and is costly to check again. */
    void settle(List<Object> subject) {
        settled.add(subject);
    }

    void warnOnce(List<Object> subject, String text) {
        if (settled.add(subject)) {
            LogFactory.getLog("idem").warn(text + GUIDE);
        }
    }
}
