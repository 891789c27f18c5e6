package idem.internal.requests;

import idem.internal.common.Fault;
import idem.internal.transactions.SharedState;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The context that the application has passed to run or schedule, and the JSON that is stored of it. */
public record GivenContext(Object value, String json) {
    private static final Log LOG = LogFactory.getLog("idem");

    private record Warned(Set<String> lines) { }

    /** Logs each changed field once. The callbacks may not use it, so nothing here changes a call's outcome. */
    void warnOfChanges(SharedState shared, String operation, Object read) {
        try {
            for (String field : RoundTrip.changedFields(value, read)) {
                warnOnce(shared, operation + ": the callbacks get another value of " + field + " than the context had, "
                    + "since JSON does not restore it. If they use it, give the field @JsonProperty, or pass the value "
                    + "as a string, a number or an Instant in a plain record; if they don't, give it @JsonIgnore");
            }
        } catch (RuntimeException | LinkageError | StackOverflowError error) {
            warnOnce(shared, operation + ": could not check whether JSON restores the context: " + Fault.nameOf(error));
        }
    }

    private static void warnOnce(SharedState shared, String line) {
        if (shared.attached(Warned.class, () -> new Warned(ConcurrentHashMap.newKeySet())).lines().add(line)) {
            LOG.warn(line);
        }
    }
}
