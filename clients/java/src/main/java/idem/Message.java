package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;

/** A message as it was received. The id, the key, the value and a header's value may be null. */
public final class Message {
    private static final int LOGGED_ID_BYTES = 80;

    /** Begins the header that spring-kafka's ErrorHandlingDeserializer adds when it yields null for a failure. */
    private static final String DESERIALIZER_FAILURE = "springDeserializerException";

    private final String topic;
    private final int partition;
    private final long offset;
    private final byte[] eventId;
    private final byte[] key;
    private final byte[] value;
    private final List<byte[]> headers;

    /** The headers are name, value, name, value, and so on. */
    public Message(String topic, int partition, long offset, byte[] eventId, byte[] key, byte[] value,
            List<byte[]> headers) {
        this.topic = topic;
        this.partition = partition;
        this.offset = offset;
        this.eventId = eventId;
        this.key = key;
        this.value = value;
        this.headers = Collections.unmodifiableList(new ArrayList<>(headers));
    }

    /** The id and the key may each be bytes, or a String, a UUID or an integer, which stands for its text. */
    public Message(String topic, int partition, long offset, Object eventId, Object key, byte[] value,
            List<byte[]> headers) {
        this(topic, partition, offset, bytesOfId(eventId), bytesOfId(key), value, headers);
    }

    /** Converts a record whose value is bytes. Only this method needs Kafka's client. */
    public static Message from(ConsumerRecord<?, ?> record) {
        try {
            return convert(record);
        } catch (Unhandled error) {
            LogFactory.getLog("idem").error(error.getMessage());    // spring-kafka retries it without a word
            throw error;
        }
    }

    static Message convert(ConsumerRecord<?, ?> record) {
        List<byte[]> headers = new ArrayList<>();
        for (Header header : record.headers()) {
            headers.add(header.key().getBytes(UTF_8));
            headers.add(header.value());
        }
        if (isUnreadable(record)) {
            throw new Unhandled(describeUnreadable(record), null);
        }
        return new Message(record.topic(), record.partition(), record.offset(), find(headers, "ce_id"),
            bytesOfId(record.key()), bytes(record.value()), headers);
    }

    static boolean isUnreadable(ConsumerRecord<?, ?> record) {
        return record.key() == null && record.headers().lastHeader(DESERIALIZER_FAILURE + "Key") != null
            || record.value() == null && record.headers().lastHeader(DESERIALIZER_FAILURE + "Value") != null;
    }

    static String describeUnreadable(ConsumerRecord<?, ?> record) {
        return "the deserializer failed on %s/%d/%d".formatted(record.topic(), record.partition(), record.offset())
            + ", but an inbox needs the record's bytes; consume with ByteArrayDeserializer, and parse in the effect";
    }

    Message withId(Object id) {
        Object checked = id instanceof byte[] ? id : Values.id("the result of eventId", id);
        return new Message(topic, partition, offset, checked, key, value, headers);
    }

    public String topic() {
        return topic;
    }

    public int partition() {
        return partition;
    }

    public long offset() {
        return offset;
    }

    public byte[] eventId() {
        return eventId;
    }

    public byte[] key() {
        return key;
    }

    public byte[] value() {
        return value;
    }

    public List<byte[]> headers() {
        return headers;
    }

    /** The last value of that header, or null. */
    public byte[] header(String name) {
        return find(headers, name);
    }

    /** Safe to log: it has no payload. */
    @Override
    public String toString() {
        String id = eventId == null ? "" : new String(eventId, 0, Math.min(eventId.length, LOGGED_ID_BYTES), UTF_8);
        return "event '%s' from %s/%d/%d".formatted(URLEncoder.encode(id, UTF_8), topic, partition, offset);
    }

    private static byte[] find(List<byte[]> headers, String name) {
        for (int i = headers.size() - 2; i >= 0; i -= 2) {
            if (Arrays.equals(headers.get(i), name.getBytes(UTF_8))) {
                return headers.get(i + 1);
            }
        }
        return null;
    }

    private static byte[] bytesOfId(Object id) {
        return Values.isId(id) ? id.toString().getBytes(UTF_8) : bytes(id);
    }

    private static byte[] bytes(Object part) {
        if (part == null || part instanceof byte[]) {
            return (byte[]) part;
        }
        throw new Unhandled("a dead letter needs the record's bytes, not a " + part.getClass().getName()
            + "; consume with ByteArrayDeserializer, and parse in the effect", null);
    }
}
