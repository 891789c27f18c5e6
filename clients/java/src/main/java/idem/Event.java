package idem;

import java.util.Map;
import java.util.UUID;
import org.springframework.jdbc.core.JdbcTemplate;

/** An event for {@link Idem#emit(Event)}. Its methods set the further arguments of outbox_emit, and return it. */
public final class Event {
    private static final String EMIT = """
        SELECT outbox_emit(?::text, ?::text, ?::text, ?::jsonb, ?::jsonb, ?::text, ?::text, ?::text, ?::bytea,
            ?::boolean)""";

    private final String topic;
    private final String key;
    private final String eventType;
    private final Object payload;
    private String headers;
    private String onceKey;
    private String aggregateType;
    private String aggregateId;
    private boolean ordered;

    private Event(String topic, String key, String eventType, Object payload) {
        this.topic = topic;
        this.key = key;
        this.eventType = eventType;
        this.payload = payload;
    }

    /** A byte[] is sent as it is, a String is JSON text, null is a tombstone, and Jackson writes any other payload. */
    public static Event of(String topic, Object key, String eventType, Object payload) {
        return new Event(topic, Values.id(key), eventType, payload);
    }

    public Event headers(Map<String, String> value) {
        headers = Json.text(value);
        return this;
    }

    public Event onceKey(String value) {
        onceKey = value;
        return this;
    }

    public Event aggregateType(String value) {
        aggregateType = value;
        return this;
    }

    public Event aggregateId(Object value) {
        aggregateId = Values.id(value);
        return this;
    }

    public Event ordered(boolean value) {
        ordered = value;
        return this;
    }

    UUID write(JdbcTemplate jdbc) {
        byte[] bytes = payload instanceof byte[] given ? given : null;
        String json = payload == null || bytes != null ? null : Json.text(payload);
        return jdbc.queryForObject(EMIT, UUID.class,
            topic, key, eventType, json, headers, onceKey, aggregateType, aggregateId, bytes, ordered);
    }
}
