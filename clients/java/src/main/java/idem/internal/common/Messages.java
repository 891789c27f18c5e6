package idem.internal.common;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Message;
import idem.Unhandled;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;

/** Makes messages of Kafka's records. */
public final class Messages {
    private Messages() { }

    public static Message convert(ConsumerRecord<?, ?> record) {
        List<byte[]> headers = new ArrayList<>();
        for (Header header : record.headers()) {
            headers.add(header.key().getBytes(UTF_8));
            headers.add(header.value());
        }
        return new Message(record.topic(), record.partition(), record.offset(), find(headers, "ce_id"),
            bytesOfId(record.key()), bytes(record.value()), headers);
    }

    /** A dead letter has no timestamp, but it keeps its headers. */
    public static void addTimeIfAbsent(ConsumerRecord<?, ?> record) {
        if (record.headers().lastHeader("ce_time") == null && record.timestamp() != ConsumerRecord.NO_TIMESTAMP) {
            record.headers().add("ce_time", Instant.ofEpochMilli(record.timestamp()).toString().getBytes(UTF_8));
        }
    }

    public static Message withId(Message message, Object id) {
        Object checked = id instanceof byte[] ? id : Values.id("the result of eventId", id);
        return new Message(message.topic(), message.partition(), message.offset(), checked, message.key(),
            message.value(), message.headers());
    }

    public static byte[] find(List<byte[]> headers, String name) {
        for (int i = headers.size() - 2; i >= 0; i -= 2) {
            if (Arrays.equals(headers.get(i), name.getBytes(UTF_8))) {
                return headers.get(i + 1);
            }
        }
        return null;
    }

    public static byte[] bytesOfId(Object id) {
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
