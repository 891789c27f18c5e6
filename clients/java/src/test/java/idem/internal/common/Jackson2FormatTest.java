package idem.internal.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonFormat.Shape;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonPropertyOrder;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.sql.Time;
import java.sql.Timestamp;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.Month;
import java.time.OffsetDateTime;
import java.time.OffsetTime;
import java.time.Year;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.util.Currency;
import java.util.Date;
import java.util.GregorianCalendar;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.TimeZone;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.ObjectMapper;

/** With idem.json-format=jackson2, the text is the same as that of the real Jackson 2. */
class Jackson2FormatTest {
    private static final ObjectMapper WRITER = Mappers.writerLikeJackson2();

    enum Named {
        @JsonProperty("open")
        OPEN
    }

    record Order(UUID id, String eTag, String IBAN, String note, BigDecimal amount) {
        public String getURLPath() {
            return "/" + id;
        }

        public boolean isVIP() {
            return true;
        }
    }

    @JsonInclude(JsonInclude.Include.NON_NULL)
    @JsonPropertyOrder("day")
    record Formatted(
        @JsonFormat(shape = Shape.NUMBER) Year year,
        @JsonFormat(shape = Shape.NUMBER) Month month,
        @JsonFormat(pattern = "yy") Year shortYear,
        @JsonFormat(pattern = "dd.MM.yyyy") LocalDate day,
        @JsonFormat(pattern = "yyyy") java.sql.Date opened, String absent) { }

    public static class Account {
        private final String iban = "DE02";
        @JsonIgnore
        private final String pin = "1234";
        @JsonProperty("bank_code")
        private final String bic = "b";

        public String getIBAN() {
            return iban;
        }

        public String getPIN() {
            return pin;
        }

        public String getBIC() {
            return bic;
        }
    }

    /** The order of getters without fields is that of the JVM, so each is alone. */
    static Stream<Object> getters() {
        return Stream.of(
            new Object() {
                public int getxCoord() {
                    return 7;
                }
            },
            new Object() {
                public int get_id() {
                    return 8;
                }
            },
            new Object() {
                public boolean isolated() {
                    return true;
                }
            });
    }

    static Stream<Object> values() {
        return Stream.of(Named.OPEN, Month.MARCH, Year.of(2027), Year.of(12), Map.of(Year.of(2027), Month.MAY),
            Locale.of("de", "CH", "1901"), Locale.ROOT, new Date(0), java.sql.Date.valueOf("2027-01-09"),
            new Timestamp(0), Time.valueOf("10:00:01"), Map.of(new Date(0), 1), Map.of(Instant.EPOCH, 1),
            new GregorianCalendar(2027, 0, 9), TimeZone.getTimeZone("Europe/Berlin"), ZoneOffset.ofHours(2),
            LocalDateTime.of(2027, 1, 9, 0, 0), LocalTime.NOON, OffsetTime.parse("10:00+02:00"),
            OffsetDateTime.parse("2027-01-09T10:00+02:00"), Duration.ofSeconds(90),
            ZonedDateTime.parse("2027-01-09T10:00+01:00[Europe/Berlin]"), new byte[] {1, 2}, new char[] {'a'},
            new BigDecimal("1E+3"), BigInteger.TEN, 0.1f, 1e23, 2e-3, "é/\u0001😀", Optional.empty(),
            OptionalInt.of(1), Currency.getInstance("EUR"), URI.create("urn:a"), Map.entry("k", 1),
            new Order(new UUID(1, 2), "e", "i", null, new BigDecimal("49.90")), new Account(),
            new Formatted(Year.of(2027), Month.MARCH, Year.of(2027), LocalDate.EPOCH, new java.sql.Date(0), null));
    }

    @ParameterizedTest
    @MethodSource({"values", "getters", "idem.internal.common.Contexts#ofBoth",
        "idem.internal.common.Contexts#ofJackson2", "idem.internal.common.Contexts#ofJackson3"})
    void eachIsWrittenAlike(Object value) {
        assertEquals(textOrFailure(() -> Jackson2.MAPPER.writeValueAsString(List.of(value))),
            textOrFailure(() -> WRITER.writeValueAsString(List.of(value))));
    }

    /** Neither can write getURL beside getUrl. */
    private static String textOrFailure(Callable<String> write) {
        try {
            return write.call();
        } catch (Exception error) {
            assertTrue(error.getMessage().contains("Conflicting getter"), error.getMessage());
            return "conflicting getters";
        }
    }
}
