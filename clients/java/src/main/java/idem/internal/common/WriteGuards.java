package idem.internal.common;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
import idem.Misuse;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.springframework.core.ReactiveAdapterRegistry;
import tools.jackson.core.JsonGenerator;
import tools.jackson.databind.AnnotationIntrospector;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.introspect.AnnotatedField;
import tools.jackson.databind.introspect.BeanPropertyDefinition;
import tools.jackson.databind.jsontype.TypeSerializer;
import tools.jackson.databind.ser.ValueSerializerModifier;
import tools.jackson.databind.ser.bean.BeanSerializerBase;
import tools.jackson.databind.ser.std.ToEmptyObjectSerializer;

/** Refuses an object whose JSON would reveal an ignored field, or would lack its values. Each class is judged once. */
final class WriteGuards extends ValueSerializerModifier {
    private static final long serialVersionUID = 1;

    /** It throws only for an instance, since Jackson also prepares for the declared types of values that are null. */
    private static final class Refusal extends ValueSerializer<Object> {
        private final String reason;

        Refusal(String reason) {
            this.reason = reason;
        }

        @Override
        public void serialize(Object value, JsonGenerator json, SerializationContext context) {
            throw new Misuse(reason);
        }

        @Override
        public void serializeWithType(Object value, JsonGenerator json, SerializationContext context,
                TypeSerializer types) {
            serialize(value, json, context);
        }
    }

    @Override
    public ValueSerializer<?> modifySerializer(SerializationConfig config, BeanDescription.Supplier bean,
            ValueSerializer<?> serializer) {
        if (!(serializer instanceof BeanSerializerBase || serializer instanceof ToEmptyObjectSerializer)) {
            return serializer;
        }
        String reason = reasonToRefuse(config, bean.get(), !serializer.properties().hasNext());
        return reason == null ? serializer : new Refusal(reason);
    }

    private static String reasonToRefuse(SerializationConfig config, BeanDescription bean, boolean isEmpty) {
        Class<?> type = bean.getBeanClass();
        if (isPending(type)) {
            return "a " + type.getName() + " would be written without its result; pass that result instead";
        }
        List<AnnotatedField> fields = new ArrayList<>();
        bean.getClassInfo().fields().forEach(fields::add);
        List<AnnotatedField> ignored = fields.stream().filter(field -> isIgnored(config, bean, field)).toList();
        if (isEmpty && fields.stream().anyMatch(field -> hasData(field) && !ignored.contains(field))) {
            return "a " + type.getName() + " would be written without its fields; give it public getters, or pass "
                + "a record";
        }
        for (BeanPropertyDefinition property : bean.findProperties()) {
            for (AnnotatedField field : ignored) {
                if (reveals(property, field) && isWritten(config, bean, property)) {
                    return "%s.%s() would reveal the ignored field %s; put @JsonIgnore on that getter too, or "
                        .formatted(type.getName(), property.getGetter().getName(), field.getName())
                        + "@JsonProperty if it is to be written";
                }
            }
        }
        return null;
    }

    /** A hidden class is that of a lambda. */
    private static boolean isPending(Class<?> type) {
        return type.isHidden() || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null
            || Stream.of(Future.class, CompletionStage.class, Flow.Publisher.class)
                .anyMatch(pending -> pending.isAssignableFrom(type));
    }

    private static boolean hasData(AnnotatedField field) {
        return !Modifier.isTransient(field.getModifiers());
    }

    private static boolean isIgnored(SerializationConfig config, BeanDescription bean, AnnotatedField field) {
        AnnotationIntrospector annotations = config.getAnnotationIntrospector();
        return annotations.hasIgnoreMarker(config, field)
            || annotations.findPropertyAccess(config, field) == JsonProperty.Access.WRITE_ONLY
            || isIgnoredByClass(config, bean, field.getName());
    }

    private static boolean isWritten(SerializationConfig config, BeanDescription bean,
            BeanPropertyDefinition property) {
        return !isIgnoredByClass(config, bean, property.getName());
    }

    private static boolean isIgnoredByClass(SerializationConfig config, BeanDescription bean, String name) {
        JsonIgnoreProperties.Value ignorals =
            config.getDefaultPropertyIgnorals(bean.getBeanClass(), bean.getClassInfo());
        return ignorals != null && ignorals.findIgnoredForSerialization().contains(name);
    }

    /** Jackson does not pair getPIN with the field pin, nor isVip with the field isVip. */
    private static boolean reveals(BeanPropertyDefinition property, AnnotatedField field) {
        return property.hasGetter() && !property.hasField() && !property.isExplicitlyIncluded()
            && (field.getName().equalsIgnoreCase(property.getInternalName())
                || field.getName().equalsIgnoreCase(property.getGetter().getName()));
    }
}
