package idem.internal.common;

import java.time.Month;
import java.time.Year;
import java.util.Locale;
import java.util.Set;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.BeanProperty;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.SerializationFeature;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.cfg.DateTimeFeature;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.AccessorNamingStrategy;
import tools.jackson.databind.introspect.AnnotatedClass;
import tools.jackson.databind.introspect.DefaultAccessorNamingStrategy;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.ser.ValueSerializerModifier;
import tools.jackson.databind.ser.jdk.EnumSerializer;
import tools.jackson.databind.ser.std.ToStringSerializerBase;

/** Has Jackson 3 write what Jackson 2 did on Spring Boot 3.5, for which its own configureForJackson2 falls short. */
final class Jackson2Format {
    private Jackson2Format() { }

    static JsonMapper.Builder configure(JsonMapper.Builder builder) {
        return builder.configureForJackson2()
            .disable(DateTimeFeature.WRITE_DATES_AS_TIMESTAMPS, DateTimeFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
            .disable(SerializationFeature.FAIL_ON_EMPTY_BEANS)
            .enable(MapperFeature.DETECT_PARAMETER_NAMES)
            .accessorNaming(new Names())
            .addModule(new SimpleModule("Jackson 2's values").setSerializerModifier(new ValuesAsText()));
    }

    /** Jackson 2 wrote a month like any enum, and the toString of these classes. */
    private static final class ValuesAsText extends ValueSerializerModifier {
        private static final long serialVersionUID = 1;
        private static final Set<Class<?>> CLASSES = Set.of(Year.class, Locale.class, java.sql.Date.class);

        @Override
        public ValueSerializer<?> modifySerializer(SerializationConfig config, BeanDescription.Supplier bean,
                ValueSerializer<?> usual) {
            if (bean.getBeanClass() == Month.class) {
                return EnumSerializer.construct(Month.class, config, bean.get(), null);
            }
            return CLASSES.contains(bean.getBeanClass()) ? new TextUnlessFormatted(bean.getBeanClass(), usual) : usual;
        }
    }

    /** With a pattern or a numeric shape from JsonFormat, the two Jacksons agree. */
    private static final class TextUnlessFormatted extends ToStringSerializerBase {
        private final ValueSerializer<?> usual;

        TextUnlessFormatted(Class<?> type, ValueSerializer<?> usual) {
            super(type);
            this.usual = usual;
        }

        @Override
        public String valueToString(Object value) {
            return value.toString();
        }

        @Override
        public ValueSerializer<?> createContextual(SerializationContext context, BeanProperty property) {
            var format = findFormatOverrides(context, property, handledType());
            boolean isFormatted = format.hasPattern() || format.getShape().isNumeric();
            return isFormatted ? usual.createContextual(context, property) : this;
        }
    }

    /** Any method that begins with "get" is a getter, and all capitals after that prefix become small letters. */
    private static final class Names extends DefaultAccessorNamingStrategy.Provider {
        private static final long serialVersionUID = 1;

        @Override
        public AccessorNamingStrategy forPOJO(MapperConfig<?> config, AnnotatedClass type) {
            return new DefaultAccessorNamingStrategy(config, type, "set", "get", "is", null) {
                @Override
                protected String stdManglePropertyName(String accessor, int prefixLength) {
                    return nameOf(accessor.substring(prefixLength));
                }
            };
        }

        @Override
        public AccessorNamingStrategy forRecord(MapperConfig<?> config, AnnotatedClass type) {
            return new DefaultAccessorNamingStrategy.RecordNaming(config, type) {
                @Override
                protected String stdManglePropertyName(String accessor, int prefixLength) {
                    return nameOf(accessor.substring(prefixLength));
                }
            };
        }

        private static String nameOf(String afterPrefix) {
            return afterPrefix.isEmpty() ? null : Jackson2Names.withSmallInitials(afterPrefix);
        }
    }
}
