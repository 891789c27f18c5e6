package idem.internal.inbox;

import static idem.internal.common.Redaction.safeToLog;
import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Inbox;
import idem.Message;
import idem.Misuse;
import java.net.URLEncoder;
import java.util.Arrays;
import java.util.Collections;
import java.util.Map;
import java.util.Set;

/** Which events an inbox wants, and the effect of each. Without any type, the sole effect gets all events. */
public record Handlers(Inbox.Effect sole, Map<String, Inbox.Effect> byType, Set<String> ignored) {
    /** For the dead letter of a type that has no effect. */
    public static final String REMEDIES =
        "add a handler for it and requeue the letter, or list it in ignoredTypes and discard the letter";

    private static final int MAX_SHOWN_LENGTH = 200;

    public Handlers {
        if (!ignored.isEmpty() && byType.isEmpty()) {
            throw new Misuse("this effect takes every type, so none can be ignored; "
                + "use inboxByType, or call eventType before ignoredTypes");
        }
        for (String type : byType.keySet()) {
            if (ignored.contains(type)) {
                throw new Misuse("the type '" + type + "' has an effect; take it out of ignoredTypes");
            }
        }
    }

    public static Handlers forAll(Inbox.Effect effect) {
        return new Handlers(effect, Map.of(), Set.of());
    }

    public static Handlers forTypes(Map<String, Inbox.Effect> effects) {
        if (effects == null || effects.isEmpty() || effects.entrySet().stream().anyMatch(Handlers::isIncomplete)) {
            throw new Misuse("the map needs an effect for each event type, like Map.of(\"order-placed\", credit)");
        }
        return new Handlers(null, Map.copyOf(effects), Set.of());
    }

    /** Safe to log, whatever the producer has sent. */
    static String shownTypeOf(Message message) {
        String type = typeOf(message);
        return URLEncoder.encode(type.substring(0, Math.min(type.length(), MAX_SHOWN_LENGTH)), UTF_8);
    }

    /** Null stands for all types. */
    Handlers limitedTo(String type) {
        boolean isFromMap = sole == null && !byType.isEmpty();
        if (isFromMap) {
            throw new Misuse("a map of effects names its types; leave out eventType");
        }
        return new Handlers(sole, type == null ? Map.of() : Collections.singletonMap(type, sole), ignored);
    }

    Handlers ignoring(String... types) {
        if (types == null || Arrays.stream(types).anyMatch(type -> type == null || type.isEmpty())) {
            throw new Misuse("ignoredTypes takes the names of event types");
        }
        return new Handlers(sole, byType, Set.copyOf(Arrays.asList(types)));
    }

    boolean skips(Message message) {
        return ignored.contains(typeOf(message));
    }

    /** False for a message without a ce_type, which fails in {@link #requireType}. */
    boolean lacksEffectFor(Message message) {
        String type = typeOf(message);
        return !byType.isEmpty() && !type.isEmpty() && !byType.containsKey(type);
    }

    void requireType(Message message) {
        if (!byType.isEmpty() && typeOf(message).isEmpty()) {
            throw safeToLog(new IllegalArgumentException("no ce_type header"));
        }
    }

    /** An unexpected type fails only here, so that its message can be a duplicate or be held like any other. */
    Inbox.Effect effectOf(Message message) {
        if (lacksEffectFor(message)) {
            throw safeToLog(new IllegalArgumentException("the type '" + shownTypeOf(message)
                + "' is neither handled nor ignored; " + REMEDIES));
        }
        return byType.getOrDefault(typeOf(message), sole);
    }

    /** Empty if it has none. */
    private static String typeOf(Message message) {
        byte[] type = message.header("ce_type");
        return type == null ? "" : new String(type, UTF_8);
    }

    private static boolean isIncomplete(Map.Entry<String, Inbox.Effect> entry) {
        return entry.getKey() == null || entry.getKey().isEmpty() || entry.getValue() == null;
    }
}
