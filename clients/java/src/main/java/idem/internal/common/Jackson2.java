package idem.internal.common;

import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import java.io.IOException;

/** The mapper for Spring Boot 3. */
final class Jackson2 implements Json.Mapper {
    private final ObjectMapper mapper = JsonMapper.builder()
        .findAndAddModules()
        .disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS)
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
        .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
        .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
        .build();

    @Override
    public String write(Object value) throws IOException {
        return mapper.writeValueAsString(value);
    }

    @Override
    public String writeStrictly(Object value) throws IOException {
        return write(value);
    }

    @Override
    public <T> T read(String text, Class<T> type) throws IOException {
        return mapper.readValue(text, type);
    }
}
