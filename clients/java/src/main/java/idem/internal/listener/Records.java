package idem.internal.listener;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.kafka.clients.consumer.ConsumerConfig.KEY_DESERIALIZER_CLASS_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.VALUE_DESERIALIZER_CLASS_CONFIG;
import static org.springframework.kafka.support.KafkaUtils.KEY_DESERIALIZER_EXCEPTION_HEADER;
import static org.springframework.kafka.support.KafkaUtils.VALUE_DESERIALIZER_EXCEPTION_HEADER;

import idem.Message;
import java.nio.ByteBuffer;
import java.time.OffsetDateTime;
import java.time.format.DateTimeParseException;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.serialization.Deserializer;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.support.serializer.DeserializationException;
import org.springframework.kafka.support.serializer.SerializationUtils;

/** Runs a listener's deserializers on a message, in the same way whether it comes from Kafka or from a dead letter. */
final class Records {
    private static final LogAccessor LOG = new LogAccessor("idem");

    private final Deserializer<?> keys;
    private final Deserializer<?> values;

    Records(ConsumerFactory<?, ?> factory, Map<String, Object> settings) {
        keys = factory.getKeyDeserializer() instanceof Deserializer<?> given
            ? given : create(KEY_DESERIALIZER_CLASS_CONFIG, settings);
        values = factory.getValueDeserializer() instanceof Deserializer<?> given
            ? given : create(VALUE_DESERIALIZER_CLASS_CONFIG, settings);
        keys.configure(settings, true);
        values.configure(settings, false);
    }

    ConsumerRecord<Object, Object> of(Message message) {
        Headers headers = new ConsumerRecord<>(message.topic(), 0, 0, null, null).headers();
        for (int i = 0; i < message.headers().size(); i += 2) {
            headers.add(new String(message.headers().get(i), UTF_8), message.headers().get(i + 1));
        }
        Object key = deserialize(keys, message.topic(), headers, message.key());
        Object value = deserialize(values, message.topic(), headers, message.value());
        var record = new ConsumerRecord<>(message.topic(), message.partition(), message.offset(), timeOf(message),
            TimestampType.CREATE_TIME, sizeOf(message.key()), sizeOf(message.value()), key, value, headers,
            Optional.empty());
        if (key == null) {
            throwHiddenFailure(record, KEY_DESERIALIZER_EXCEPTION_HEADER);
        }
        if (value == null) {
            throwHiddenFailure(record, VALUE_DESERIALIZER_EXCEPTION_HEADER);
        }
        return record;
    }

    /** A deserializer need not be thread-safe. */
    private synchronized Object deserialize(Deserializer<?> deserializer, String topic, Headers headers, byte[] part) {
        return part == null ? null : deserializer.deserialize(topic, headers, ByteBuffer.wrap(part));
    }

    /** An ErrorHandlingDeserializer yields null, and leaves its exception in a header. */
    private static void throwHiddenFailure(ConsumerRecord<?, ?> record, String header) {
        DeserializationException failure = SerializationUtils.getExceptionFromHeader(record, header, LOG);
        if (failure != null) {
            throw failure;
        }
    }

    /** A dead letter has no timestamp, but it keeps its headers. */
    private static long timeOf(Message message) {
        byte[] time = message.header("ce_time");
        if (time == null) {
            return ConsumerRecord.NO_TIMESTAMP;
        }
        try {
            return OffsetDateTime.parse(new String(time, UTF_8)).toInstant().toEpochMilli();
        } catch (DateTimeParseException notRfc3339) {
            return ConsumerRecord.NO_TIMESTAMP;
        }
    }

    private static int sizeOf(byte[] part) {
        return part == null ? ConsumerRecord.NULL_SIZE : part.length;
    }

    private static Deserializer<?> create(String setting, Map<String, Object> settings) {
        var definition = new ConfigDef().define(setting, ConfigDef.Type.CLASS, ConfigDef.Importance.HIGH, "");
        return new AbstractConfig(definition, settings, false).getConfiguredInstance(setting, Deserializer.class);
    }
}
