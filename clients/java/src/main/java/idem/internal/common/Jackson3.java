package idem.internal.common;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.SerializationFeature;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;

/**
 * The mapper for Spring Boot 4. It writes with Jackson 3's defaults. Those would drop values in reading, so it reads
 * what Jackson 2 would too, whichever of the two has written the text.
 */
final class Jackson3 implements Json.Mapper {
    private final ObjectMapper writer = builder().build();

    /** A mapper of its own, because these settings would also change what is written. */
    private final ObjectMapper reader = builder()
        .enable(MapperFeature.ALLOW_FINAL_FIELDS_AS_MUTATORS, MapperFeature.USE_GETTERS_AS_SETTERS)
        .addModule(new SimpleModule().setDeserializerModifier(new PropertiesWithoutSetters(writer)))
        .annotationIntrospector(new Jackson2Names(writer))
        .accessorNaming(Jackson2Names.ACCESSORS)
        .changeDefaultVisibility(visibility -> visibility.withScalarConstructorVisibility(Visibility.ANY))
        .build();

    @Override
    public String write(Object value) {
        return writer.writeValueAsString(value);
    }

    @Override
    public String writeStrictly(Object value) {
        return writer.writer(SerializationFeature.FAIL_ON_EMPTY_BEANS).writeValueAsString(value);
    }

    @Override
    public <T> T read(String text, Class<T> type) {
        return reader.readValue(text, type);
    }

    private static JsonMapper.Builder builder() {
        return JsonMapper.builder()
            .findAndAddModules()
            .disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS)
            .disable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
    }
}
