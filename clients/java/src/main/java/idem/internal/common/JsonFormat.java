package idem.internal.common;

/** The values of the property idem.json-format. */
public enum JsonFormat {
    /** What Jackson 2 wrote on Spring Boot 3.5. */
    JACKSON2,
    /** Jackson 3's defaults. */
    JACKSON3
}
