package idem.internal.common;

import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;

/** The package's mapper on Spring Boot 3.5, which wrote the contexts and events of earlier releases. */
final class Jackson2 {
    static final ObjectMapper MAPPER = JsonMapper.builder()
        .findAndAddModules()
        .disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS)
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
        .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
        .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
        .build();

    private Jackson2() { }
}
