package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.common.Messages;
import java.net.URLEncoder;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * A Kafka record, or a message from another source, as an {@link Inbox} passes it to your handler. Its parts are bytes,
 * so the handler parses them:
 *
 * <pre>{@code
 * Inbox.Effect pack = message -> {
 *     Order order = json.readValue(message.value(), Order.class);
 *     db.update("INSERT INTO parcel (order_id) VALUES (?)", order.id());
 * };
 * }</pre>
 *
 * <p>{@link #key()}, {@link #value()}, {@link #eventId()} and a header's value may be null. A message has no timestamp.
 *
 * <p>The arrays are not copied. Don't change them, because a retry and a dead letter use the same ones.
 */
public final class Message {
    private static final int LOGGED_ID_BYTES = 80;

    private final String topic;
    private final int partition;
    private final long offset;
    private final byte[] eventId;
    private final byte[] key;
    private final byte[] value;
    private final List<byte[]> headers;

    /**
     * Creates a message for a test or for a source other than Kafka. Pass it to {@link Inbox#handle Inbox.handle}.
     *
     * <pre>{@code
     * List<byte[]> headers = List.of("ce_type".getBytes(), "order-placed".getBytes());
     * inbox.handle(new Message("shop.orders", 0, 0, "event-1", orderId, "{}".getBytes(), headers));
     * }</pre>
     *
     * @param topic the topic, or a name for your source. With the partition and the offset, it tells where a failed
     *     message came from
     * @param partition the partition, or 0 if the source has none
     * @param offset the offset, or 0 if the source has none
     * @param eventId the id by which duplicates are recognized, as bytes, or as a {@code String}, a {@code UUID} or an
     *     integer, which stands for its text in UTF-8. It may be null if {@link Inbox#eventId Inbox.eventId} finds it
     * @param key the key, as one of the same types, or null
     * @param value the payload, or null
     * @param headers the names and values in turn, of which a value may be null. An inbox that selects by type needs
     *     {@code ce_type} among them
     * @throws Unhandled if the id or the key has another type
     */
    public Message(String topic, int partition, long offset, Object eventId, Object key, byte[] value,
            List<byte[]> headers) {
        this.topic = topic;
        this.partition = partition;
        this.offset = offset;
        this.eventId = Messages.bytesOfId(eventId);
        this.key = Messages.bytesOfId(key);
        this.value = value;
        this.headers = Collections.unmodifiableList(new ArrayList<>(headers));
    }

    /**
     * Converts a Kafka record, for a poll loop of your own. The event's id is taken from the header {@code ce_id}.
     *
     * @param record a record whose value was read with {@code ByteArrayDeserializer}. Its key may also be a
     *     {@code String}, a {@code UUID} or an integer
     * @return the message to pass to {@link Inbox#handle Inbox.handle}
     * @throws Unhandled if the key or the value has another type
     */
    public static Message from(ConsumerRecord<?, ?> record) {
        return Messages.convert(record);
    }

    /**
     * Returns the topic that the message was read from.
     *
     * @return the topic's name
     */
    public String topic() {
        return topic;
    }

    /**
     * Returns the partition that the message was read from.
     *
     * @return the partition's number
     */
    public int partition() {
        return partition;
    }

    /**
     * Returns the position of the message in its partition. Two copies of an event can have different offsets.
     *
     * @return the offset
     */
    public long offset() {
        return offset;
    }

    /**
     * Returns the id by which the inbox recognizes duplicates. It is the header {@code ce_id}, unless the inbox has an
     * {@link Inbox#eventId eventId} function.
     *
     * @return the id, usually text in UTF-8, or null if the message has none
     */
    public byte[] eventId() {
        return eventId;
    }

    /**
     * Returns the key of the Kafka record.
     *
     * @return the key, or null if the record has none
     */
    public byte[] key() {
        return key;
    }

    /**
     * Returns the value of the Kafka record, which is the event's payload.
     *
     * @return the value, or null for a tombstone
     */
    public byte[] value() {
        return value;
    }

    /**
     * Returns all headers. To read one, use {@link #header(String)}.
     *
     * @return an unmodifiable list of names and values in turn, of which a value may be null
     */
    public List<byte[]> headers() {
        return headers;
    }

    /**
     * Returns the value of a header. If the name occurs more than once, the last one counts.
     *
     * @param name the header's name, such as {@code "ce_type"}, which is case-sensitive
     * @return the value, or null if the header is missing or has no value
     */
    public byte[] header(String name) {
        return Messages.find(headers, name);
    }

    /**
     * Describes the message without its key and payload, so that it is safe to log.
     *
     * @return the event's id, the topic, the partition and the offset
     */
    @Override
    public String toString() {
        String id = eventId == null ? "" : new String(eventId, 0, Math.min(eventId.length, LOGGED_ID_BYTES), UTF_8);
        return "event '%s' from %s/%d/%d".formatted(URLEncoder.encode(id, UTF_8), topic, partition, offset);
    }
}
