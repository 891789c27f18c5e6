package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.common.Json;
import idem.internal.common.Messages;
import idem.internal.common.Values;
import idem.internal.inbox.AnnotatedConsumers;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/**
 * Hands events to an {@link Inbox} in a test, without Kafka. Unlike {@link Inbox#handle Inbox.handle}, it tries once
 * and throws the handler's own exception or failed assertion, and it counts no attempt and stores no dead letter for
 * that. It commits, so call it outside {@code @Transactional}.
 *
 * <pre>{@code
 * Inbox inbox = Testing.inboxOf(idem, "warehouse");       // for a listener with @Idempotent("warehouse")
 * UUID eventId = db.queryForObject("SELECT event_id FROM idem.test_events()", UUID.class);
 * Inbox.Outcome first = Testing.deliver(inbox, eventId);      // APPLIED
 * Inbox.Outcome second = Testing.deliver(inbox, eventId);     // DUPLICATE
 *
 * Testing.deliver(inbox, "order-cancelled", Map.of("order", orderId), orderId);
 * }</pre>
 */
public final class Testing {
    /** As in the relay, an event without a type has its topic for one. */
    private static final String EMITTED = """
        SELECT event_id, topic, key, coalesce(nullif(event_type, ''), topic) AS event_type,
            coalesce(payload_bytes, convert_to(payload::text, 'UTF8')) AS value, coalesce(headers, '[]') AS headers
        FROM idem.test_events() WHERE event_id = ?""";

    /** Like an emitted payload, this one passes through jsonb. */
    private static final String MADE_UP = """
        SELECT gen_random_uuid() AS event_id, 'test' AS topic, ?::text AS key, ?::text AS event_type,
            coalesce(?::bytea, convert_to(?::jsonb::text, 'UTF8')) AS value, '[]' AS headers""";

    private Testing() { }

    /**
     * Returns the inbox of the listeners that have {@link Idempotent} with this name. An event that you deliver to it
     * passes through their deserializers and converters, so it needs a test in the whole application. Set
     * {@code spring.kafka.listener.auto-startup=false} there, and the test needs no Kafka.
     *
     * @param idem the application's bean
     * @param name the annotation's value
     * @return the inbox to pass to {@code deliver}
     * @throws IllegalArgumentException if Spring has registered no such listener
     */
    public static Inbox inboxOf(Idem idem, String name) {
        Map<String, InboxConsumer> consumers = AnnotatedConsumers.of(idem.shared()).byName();
        if (!consumers.containsKey(name)) {
            throw new IllegalArgumentException("no @KafkaListener has @Idempotent(\"" + name + "\"), only "
                + consumers.keySet() + "; Spring registers listeners only with spring-boot-starter-kafka, and not in "
                + "a test slice");
        }
        return consumers.get(name).inbox();
    }

    /**
     * Delivers an event that was emitted in the inbox's database, which must be marked with
     * {@code idem.mark_for_tests()}. The message has the event's topic, key, payload and own headers, and
     * {@code ce_id} and {@code ce_type}.
     *
     * @param inbox the inbox under test
     * @param eventId the result of {@link Idem#emit(Event) Idem.emit}, or an {@code event_id} of
     *     {@code idem.test_events()}
     * @return {@code APPLIED}, {@code DUPLICATE} or {@code SKIPPED}. It is {@code DEAD} only if the inbox
     *     {@link Inbox#ordered holds} the event behind a dead letter that was there before
     * @throws IllegalArgumentException if there is no such event
     * @throws Exception whatever the handler throws, after its transaction is rolled back
     */
    public static Inbox.Outcome deliver(Inbox inbox, UUID eventId) throws Exception {
        List<Message> found = read(inbox, EMITTED, eventId);
        if (found.isEmpty()) {
            throw new IllegalArgumentException("idem.test_events() has no event " + eventId
                + "; it must have been emitted and committed in the inbox's database");
        }
        return inbox.tryOnce(found.getFirst());
    }

    /**
     * Delivers a made-up event without a key. This is short for {@link #deliver(Inbox, String, Object, Object)}.
     *
     * @param inbox the inbox under test
     * @param eventType the header {@code ce_type}
     * @param payload the value, as for {@link Idem#emit(String, Object, String, Object) Idem.emit}
     * @return {@code APPLIED} or {@code SKIPPED}
     * @throws Exception whatever the handler throws, after its transaction is rolled back
     */
    public static Inbox.Outcome deliver(Inbox inbox, String eventType, Object payload) throws Exception {
        return deliver(inbox, eventType, payload, null);
    }

    /**
     * Delivers a made-up event, such as another service would send. It has a new id and the topic {@code test}.
     *
     * @param inbox the inbox under test
     * @param eventType the header {@code ce_type}
     * @param payload the value, as for {@link Idem#emit(String, Object, String, Object) Idem.emit}
     * @param key the key, as a {@code String}, a {@code UUID} or an integer, or null
     * @return the outcome, as for {@link #deliver(Inbox, UUID)}
     * @throws Exception whatever the handler throws, after its transaction is rolled back
     */
    public static Inbox.Outcome deliver(Inbox inbox, String eventType, Object payload, Object key) throws Exception {
        byte[] bytes = payload instanceof byte[] given ? given : null;
        String json = payload == null || bytes != null ? null : Json.payload(payload);
        List<Message> madeUp = read(inbox, MADE_UP, Values.id("the event's key", key), eventType, bytes, json);
        return inbox.tryOnce(madeUp.getFirst());
    }

    private static List<Message> read(Inbox inbox, String sql, Object... values) throws Exception {
        return inbox.shared().transaction().run(
            transaction -> transaction.query(sql, (row, _) -> messageOf(row), values));
    }

    private static Message messageOf(ResultSet row) throws SQLException {
        List<byte[]> headers = new ArrayList<>();
        for (String[] nameAndValue : Json.read(row.getString("headers"), String[][].class)) {
            addHeader(headers, nameAndValue[0], nameAndValue[1]);
        }
        if (Messages.find(headers, "ce_type") == null) {
            addHeader(headers, "ce_type", row.getString("event_type"));
        }
        addHeader(headers, "ce_id", row.getString("event_id"));
        return new Message(row.getString("topic"), 0, 0, row.getString("event_id"), row.getString("key"),
            row.getBytes("value"), headers);
    }

    private static void addHeader(List<byte[]> headers, String name, String value) {
        headers.add(name.getBytes(UTF_8));
        headers.add(value == null ? null : value.getBytes(UTF_8));
    }
}
