package idem;

import idem.internal.common.Json;
import idem.internal.common.Storable;
import idem.internal.common.Tracing;
import idem.internal.common.Values;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.UUID;
import org.springframework.jdbc.core.JdbcTemplate;

/**
 * An event with options, for {@link Idem#emit(Event)}. It becomes a Kafka record with CloudEvents headers.
 *
 * <pre>{@code
 * idem.emit(Event.of("billing.invoices", customer, "invoice-due", Map.of("invoice", invoiceId))
 *     .onceKey("invoice-due:" + invoiceId)
 *     .aggregateType("invoice").aggregateId(invoiceId));
 * }</pre>
 *
 * <p>{@code emit} throws an {@code IllegalArgumentException} for what PostgreSQL can't store: a NaN or an infinite
 * number in a JSON payload, and a NUL or half of a surrogate pair anywhere but in a payload of bytes.
 *
 * <p>Each option changes this object and returns it, so don't share one between threads.
 */
public final class Event {
    private static final String EMIT = """
        SELECT idem_write_event(?::text, ?::text, ?::text, ?::text, ?::text, ?::text, ?::text, ?::text, ?::bytea,
            ?::text)""";

    private final String topic;
    private final String key;
    private final String eventType;
    private final Object payload;
    private Map<String, String> headers;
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

    /**
     * Creates an event without options. Nothing is written until you pass it to {@link Idem#emit(Event)}.
     *
     * @param topic the Kafka topic, which must exist
     * @param key the key of the Kafka record, as a {@code String}, a {@code UUID} or an integer, or null. Events with
     *     the same topic and key are published in order, so use the id of the thing that changed
     * @param eventType what has happened, such as {@code "order-placed"}, which is sent as the header {@code ce_type}
     * @param payload the value of the Kafka record. A {@code String} must be JSON text, a {@code byte[]} is sent as it
     *     is, and null is a tombstone. Jackson writes any other object as JSON, following its annotations but not
     *     {@code spring.jackson.*}
     * @return a new event
     * @throws Misuse if the key has another type
     */
    public static Event of(String topic, Object key, String eventType, Object payload) {
        return new Event(topic, Values.id("the event's key", key), eventType, payload);
    }

    /**
     * Sets headers of your own, which the Kafka record gets after idem's. With Micrometer Tracing, the headers of the
     * current trace are added too, unless you give one of them yourself or set a {@link #onceKey(String) onceKey}.
     *
     * <p>An event with a {@code onceKey} gets no trace, because a repeat from another trace would be refused for its
     * different headers. The trace is also lost if the propagator lacks W3C Trace Context, which the default one has,
     * or if recovery takes over a call that a request began. If the tracer fails, the package logs one warning and goes
     * on. Baggage is not passed on, and the trace's two headers count toward the event's limits.
     *
     * @param value the names and values, by default none. {@code content-type}, {@code ce_type}, {@code ce_source},
     *     {@code ce_subject} and {@code ce_time} replace idem's header of that name, and {@code ce_id} and
     *     {@code ce_specversion} are refused
     * @return this event
     */
    public Event headers(Map<String, String> value) {
        headers = new LinkedHashMap<>(value);
        return this;
    }

    /**
     * Gives the event a name under which it is written only once. Use it in code that may run twice, such as a nightly
     * job. You don't need it in the handler of an idempotent request or of an inbox.
     *
     * <p>For 90 days, emitting the same name with the same content writes nothing, and returns the first event's id.
     * With different content, {@code emit} throws a {@code DataAccessException} with the SQLSTATE ID005.
     *
     * @param value a name of 1 to 255 characters, such as {@code "invoice-due:2026-11:42"}, or null for none, which is
     *     the default
     * @return this event
     */
    public Event onceKey(String value) {
        onceKey = value;
        return this;
    }

    /**
     * Records what kind of thing the event is about. It is stored in the table {@code idem.outbox}, and is not sent to
     * Kafka.
     *
     * @param value a name such as {@code "order"}, or null for none, which is the default
     * @return this event
     */
    public Event aggregateType(String value) {
        aggregateType = value;
        return this;
    }

    /**
     * Records the id of the thing that the event is about, which is sent as the header {@code ce_subject}. If the
     * event's key is something else, such as the customer, pass the request's resource id here, so that an operator can
     * find the events of that request.
     *
     * @param value a {@code String}, a {@code UUID} or an integer, or null for none, which is the default
     * @return this event
     * @throws Misuse if the id has another type
     */
    public Event aggregateId(Object value) {
        aggregateId = Values.id("aggregateId", value);
        return this;
    }

    /**
     * Makes {@code emit} wait for other open transactions that have emitted an ordered event with the same topic and
     * key, so that these events are published in the order of their commits. You don't need it if the transactions
     * already update or lock the same row before they emit.
     *
     * @param value whether to wait, by default false
     * @return this event
     */
    public Event ordered(boolean value) {
        ordered = value;
        return this;
    }

    UUID write(JdbcTemplate jdbc, Tracing tracing) {
        byte[] bytes = payload instanceof byte[] given ? given : null;
        String json = payload == null || bytes != null ? null : Json.payload(payload);
        Map<String, String> all = withTrace(tracing);
        return jdbc.queryForObject(EMIT, (row, _) -> UUID.fromString(row.getString(1)), Values.typed(
            Storable.text("the event's topic", topic),
            Storable.text("the event's key", key),
            Storable.text("the event's type", eventType),
            json,
            all == null ? null : Storable.json("the event's headers", Json.text(all)),
            Storable.text("the event's onceKey", onceKey),
            Storable.text("the event's aggregateType", aggregateType),
            Storable.text("the event's aggregateId", aggregateId),
            Values.bytes(bytes),
            ordered));
    }

    /** A trace that the caller names wins. With a onceKey, the headers are part of what a retry must repeat. */
    private Map<String, String> withTrace(Tracing tracing) {
        Map<String, String> all = new LinkedHashMap<>(headers == null ? Map.of() : headers);
        if (onceKey != null || all.keySet().stream().anyMatch(Event::isTraceHeader)) {
            return headers;
        }
        all.putAll(tracing.headers());
        return all.isEmpty() ? headers : all;
    }

    private static boolean isTraceHeader(String name) {
        return Tracing.HEADERS.contains(name.toLowerCase(Locale.ROOT));
    }
}
