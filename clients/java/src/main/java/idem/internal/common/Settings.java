package idem.internal.common;

import idem.Misuse;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.env.Environment;
import org.springframework.util.unit.DataSize;

/** The properties under idem, which spring-configuration-metadata.json describes. The format may be null. */
public record Settings(@DefaultValue("") String namespace, JsonFormat jsonFormat,
        @DefaultValue("true") boolean strict, @DefaultValue("32MB") DataSize maxBodySize) {
    private static final String BOOTS_FORMAT = "spring.jackson.use-jackson2-defaults";

    public static Settings of(Environment environment) {
        return Binder.get(environment).bindOrCreate("idem", Settings.class);
    }

    /** Whoever has set Boot's property expects unchanged JSON, and has to say which format that is. */
    public static JsonFormat jsonFormatIn(Environment environment) {
        JsonFormat chosen = of(environment).jsonFormat();
        if (chosen == null && Binder.get(environment).bind(BOOTS_FORMAT, Boolean.class).orElse(false)) {
            throw new Misuse(BOOTS_FORMAT + " does not apply to idem's events and responses. Set "
                + "idem.json-format=jackson2 to write them as on Spring Boot 3.5, or idem.json-format=jackson3 to "
                + "write them as idem does on Spring Boot 4");
        }
        return chosen == null ? JsonFormat.JACKSON3 : chosen;
    }
}
