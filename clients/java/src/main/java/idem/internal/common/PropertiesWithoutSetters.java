package idem.internal.common;

import java.lang.reflect.Modifier;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import tools.jackson.core.JsonParser;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.deser.BeanDeserializerBuilder;
import tools.jackson.databind.deser.SettableBeanProperty;
import tools.jackson.databind.deser.ValueDeserializerModifier;
import tools.jackson.databind.introspect.AnnotatedField;
import tools.jackson.databind.introspect.AnnotatedMember;
import tools.jackson.databind.introspect.AnnotatedMethod;
import tools.jackson.databind.introspect.BeanPropertyDefinition;
import tools.jackson.databind.jsontype.TypeDeserializer;

/**
 * Has Jackson 3 set a final field, or fill a getter's collection, only if the object would otherwise lack the value.
 * Many such properties are computed from others. Jackson 3's defaults skip them, which is right, whereas its features
 * for Jackson 2's behavior would fail on an immutable list, or fill one list twice.
 */
final class PropertiesWithoutSetters extends ValueDeserializerModifier {
    private static final long serialVersionUID = 1L;

    private final ObjectMapper writer;

    PropertiesWithoutSetters(ObjectMapper writer) {
        this.writer = writer;
    }

    @Override
    public BeanDeserializerBuilder updateBuilder(DeserializationConfig config, BeanDescription.Supplier bean,
            BeanDeserializerBuilder builder) {
        for (BeanPropertyDefinition definition : bean.get().findProperties()) {
            SettableBeanProperty property = builder.findProperty(definition.getFullName());
            if (property == null) {
                continue;
            }
            // An annotation such as @JsonUnwrapped needs Jackson's own handling.
            if (isGetter(property.getMember()) || isFinal(property.getMember()) && !definition.isExplicitlyIncluded()) {
                AnnotatedMember accessor = definition.getAccessor();
                accessor.fixAccess(true);
                builder.addOrReplaceProperty(
                    new SetIfMissing(property.withValueDeserializer(new AsTree()), property, accessor), true);
            }
        }
        return builder;
    }

    private static boolean isGetter(AnnotatedMember member) {
        return member instanceof AnnotatedMethod method && method.getParameterCount() == 0;
    }

    private static boolean isFinal(AnnotatedMember member) {
        return member instanceof AnnotatedField field && Modifier.isFinal(field.getModifiers());
    }

    /** Jackson may be unable to read the type of a computed value, so the value stays JSON until it is needed. */
    private static final class AsTree extends ValueDeserializer<JsonNode> {
        @Override
        public JsonNode deserialize(JsonParser parser, DeserializationContext context) {
            return context.readTree(parser);
        }

        @Override
        public Object deserializeWithType(JsonParser parser, DeserializationContext context, TypeDeserializer types) {
            return deserialize(parser, context);
        }

        @Override
        public JsonNode getNullValue(DeserializationContext context) {
            return context.getNodeFactory().nullNode();
        }
    }

    private final class SetIfMissing extends SettableBeanProperty.Delegating {
        private final SettableBeanProperty original;
        private final AnnotatedMember accessor;

        SetIfMissing(SettableBeanProperty asTree, SettableBeanProperty original, AnnotatedMember accessor) {
            super(asTree);
            this.original = original;
            this.accessor = accessor;
        }

        @Override
        protected SettableBeanProperty withDelegate(SettableBeanProperty asTree) {
            return new SetIfMissing(asTree, original, accessor);
        }

        @Override
        public void deserializeAndSet(JsonParser parser, DeserializationContext context, Object bean) {
            set(context, bean, deserialize(parser, context));
        }

        @Override
        public Object deserializeSetAndReturn(JsonParser parser, DeserializationContext context, Object bean) {
            return setAndReturn(context, bean, deserialize(parser, context));
        }

        @Override
        public Object setAndReturn(DeserializationContext context, Object bean, Object value) {
            set(context, bean, value);
            return bean;
        }

        @Override
        public void set(DeserializationContext context, Object bean, Object value) {
            JsonNode stored = (JsonNode) value;
            if (has(bean, stored)) {
                return;
            }
            if (isGetter(getMember())) {
                fill(context, bean, stored);
            } else {
                read(context, bean, stored);
            }
        }

        private boolean has(Object bean, JsonNode stored) {
            try {
                return stored.equals(writer.readTree(writer.writeValueAsString(accessor.getValue(bean))));
            } catch (RuntimeException incomplete) {     // a getter may need what has not been read yet
                return false;
            }
        }

        private void fill(DeserializationContext context, Object bean, JsonNode stored) {
            Object own = ownCollection(bean);
            boolean isLacking = own instanceof Collection<?> items && items.size() < stored.size()
                || own instanceof Map && !stored.isEmpty();
            if (!isLacking) {
                return;
            }
            try {
                if (own instanceof List<?> defaults) {
                    defaults.clear();
                }
                if (isOfEnums()) {
                    addAll(own, context.readTreeAsValue(stored, getType()));
                } else {
                    read(context, bean, stored);
                }
            } catch (RuntimeException error) {
                if (!Fault.has(error, UnsupportedOperationException.class)) {   // an immutable one is computed
                    throw error;
                }
            }
        }

        /** Jackson 3 takes each set or map of enums for an EnumSet or EnumMap, and so can fill no other. */
        private boolean isOfEnums() {
            JavaType type = getType();
            return type.isTypeOrSubTypeOf(Set.class) && type.getContentType().isEnumType()
                || type.isMapLikeType() && type.getKeyType().isEnumType();
        }

        @SuppressWarnings("unchecked")      // both have the getter's type
        private static void addAll(Object own, Object more) {
            if (own instanceof Map) {
                ((Map<Object, Object>) own).putAll((Map<?, ?>) more);
            } else {
                ((Collection<Object>) own).addAll((Collection<?>) more);
            }
        }

        /** Null if the getter computes its result, so that filling it would change nothing. */
        private Object ownCollection(Object bean) {
            try {
                Object first = accessor.getValue(bean);
                return first == accessor.getValue(bean) ? first : null;
            } catch (RuntimeException incomplete) {
                return null;
            }
        }

        private void read(DeserializationContext context, Object bean, JsonNode stored) {
            ValueDeserializer<?> deserializer = original.hasValueDeserializer()
                ? original.getValueDeserializer() : context.findContextualValueDeserializer(getType(), original);
            try (JsonParser parser = stored.traverse(context)) {
                parser.nextToken();
                original.withValueDeserializer(deserializer).deserializeAndSet(parser, context, bean);
            }
        }
    }
}
