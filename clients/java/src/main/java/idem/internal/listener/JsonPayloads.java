package idem.internal.listener;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.common.Json;
import java.lang.reflect.Parameter;
import java.lang.reflect.Type;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.BeanUtils;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.ResolvableType;
import org.springframework.kafka.config.KafkaListenerContainerFactory;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.adapter.ConsumerRecordMetadata;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaNull;
import org.springframework.kafka.support.converter.MessageConverter;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.converter.SmartMessageConverter;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;
import org.springframework.messaging.support.MessageHeaderAccessor;

/**
 * Reads JSON for a method whose deserializer yields text or bytes, and which has no converter. Spring would fail, or
 * pass the whole text to a constructor such as that of {@code record Order(String id)}.
 */
record JsonPayloads(Type type) implements SmartMessageConverter {
    private static final List<Class<?>> NO_PAYLOADS = List.of(ConsumerRecord.class, ConsumerRecordMetadata.class,
        Acknowledgment.class, MessageHeaders.class, MessageHeaderAccessor.class);

    /** A factory shows its converter only to an endpoint. */
    private static final class Probe extends MethodKafkaListenerEndpoint<Object, Object> {
        private boolean hasConverter;

        @Override
        public void setupListenerContainer(MessageListenerContainer container, MessageConverter converter) {
            hasConverter = converter != null;
        }
    }

    static void addUnlessConverted(Declaration declared, KafkaListenerContainerFactory<?> factory) {
        payloadOf(declared).filter(JsonPayloads::isStructured).filter(_ -> !hasConverter(declared, factory))
            .ifPresent(payload -> declared.endpoint().setMessagingConverter(new JsonPayloads(payload.getType())));
    }

    /** Spring's own guess leaves out a parameter with {@code @Valid}, and one whose type is a variable. */
    private static Optional<ResolvableType> payloadOf(Declaration declared) {
        return Stream.of(declared.method().getParameters()).filter(JsonPayloads::isPayload).findFirst()
            .map(parameter -> GenericTypeResolver.resolveType(parameter.getParameterizedType(), declared.beanClass()))
            .map(ResolvableType::forType)
            .map(type -> type.toClass() == Message.class ? type.getGeneric() : type);
    }

    private static boolean isPayload(Parameter parameter) {
        return !parameter.isAnnotationPresent(Header.class) && !parameter.isAnnotationPresent(Headers.class)
            && NO_PAYLOADS.stream().noneMatch(other -> other.isAssignableFrom(parameter.getType()));
    }

    /** Spring itself converts text to a number or a UUID. */
    private static boolean isStructured(ResolvableType payload) {
        Class<?> type = payload.toClass();
        return type != Object.class && type != byte[].class && !BeanUtils.isSimpleValueType(type);
    }

    private static boolean hasConverter(Declaration declared, KafkaListenerContainerFactory<?> factory) {
        var probe = new Probe();
        probe.setId(declared.endpoint().getId());
        probe.setGroupId(declared.endpoint().getGroupId());
        probe.setTopics(declared.endpoint().getTopics().toArray(String[]::new));
        probe.setBatchListener(false);
        factory.createListenerContainer(probe);
        return probe.hasConverter
            || declared.listener() != null && !declared.listener().contentTypeConverter().isEmpty();
    }

    /** Null leaves the payload as its deserializer has made it. */
    @Override
    public Object fromMessage(Message<?> message, Class<?> target, Object hint) {
        byte[] json = switch (message.getPayload()) {
            case String text -> text.getBytes(UTF_8);
            case byte[] bytes -> bytes;
            default -> null;
        };
        return json == null ? null : Objects.requireNonNullElse(Json.readPayload(json, type), KafkaNull.INSTANCE);
    }

    @Override
    public Object fromMessage(Message<?> message, Class<?> target) {
        return fromMessage(message, target, null);
    }

    @Override
    public Message<?> toMessage(Object payload, MessageHeaders headers, Object hint) {
        throw new UnsupportedOperationException("a listener with @Idempotent sends no reply");
    }

    @Override
    public Message<?> toMessage(Object payload, MessageHeaders headers) {
        return toMessage(payload, headers, null);
    }
}
