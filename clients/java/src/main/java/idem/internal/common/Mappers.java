package idem.internal.common;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;

/**
 * The package's own mappers, so that a change of the application's settings can't make the context of an open record
 * unreadable. They write NaN and the infinities without quotes, so that those can be told from strings.
 */
final class Mappers {
    /** It has Jackson 3's defaults. */
    static final ObjectMapper WRITER = builder().addModule(writeGuards()).build();

    /**
     * Jackson 3's defaults would drop values in reading, so it reads what Jackson 2 would too, whichever of the two has
     * written the text. These settings would also change what is written.
     */
    static final ObjectMapper READER = builder()
        .enable(MapperFeature.ALLOW_FINAL_FIELDS_AS_MUTATORS, MapperFeature.USE_GETTERS_AS_SETTERS)
        .addModule(new SimpleModule().setDeserializerModifier(new PropertiesWithoutSetters(WRITER)))
        .annotationIntrospector(new Jackson2Names(WRITER))
        .accessorNaming(Jackson2Names.ACCESSORS)
        .changeDefaultVisibility(visibility -> visibility.withScalarConstructorVisibility(Visibility.ANY))
        .build();

    private Mappers() { }

    static ObjectMapper writerLikeJackson2() {
        return Jackson2Format.configure(builder()).addModule(writeGuards()).build();
    }

    private static JsonMapper.Builder builder() {
        return JsonMapper.builder()
            .findAndAddModules()
            .disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS)
            .disable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
    }

    private static SimpleModule writeGuards() {
        return new SimpleModule("idem's guards").setSerializerModifier(new WriteGuards());
    }
}
