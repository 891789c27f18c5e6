package idem.internal.requests;

import static idem.internal.common.Redaction.safeToLog;

import idem.Misuse;
import idem.internal.common.Fault;
import idem.internal.common.Json;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;

/** Writes a call's contexts as JSON, and refuses one that the callbacks would get with other values. */
public final class ContextWriter<C> {
    private final String operation;
    private final Class<C> type;
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    public ContextWriter(String operation, Class<C> type) {
        this.operation = operation;
        this.type = type;
    }

    public String jsonOf(C context) {
        if (context == null) {
            return "{}";
        }
        String json = Json.context(context);
        if (!json.startsWith("{") || Json.read(json, Map.class).containsKey("call_key")) {
            throw safeToLog(
                new IllegalArgumentException("the context must be a JSON object without the member call_key"));
        }
        Set<String> changed = RoundTrip.changedFields(context, Json.read(json, type), this::warnOnce);
        if (!changed.isEmpty()) {
            throw new Misuse(operation + ": JSON does not restore " + String.join(", ", changed) + " of the context. "
                + "If the callbacks use such a field, give it @JsonProperty, or pass its value as a string, a number "
                + "or an Instant in a plain record; if they don't, give it @JsonIgnore");
        }
        return json;
    }

    /** A value that can't be compared may well be restored, so it is no reason to refuse the call. */
    private void warnOnce(String field, Throwable error) {
        if (!hasWarned.getAndSet(true)) {
            LogFactory.getLog("idem").warn(
                operation + ": could not check whether JSON restores " + field + ": " + Fault.nameOf(error));
        }
    }
}
