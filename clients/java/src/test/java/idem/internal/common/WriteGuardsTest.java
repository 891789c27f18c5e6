package idem.internal.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import idem.Misuse;
import java.io.ByteArrayInputStream;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;

/** JSON that would reveal an ignored field, or lack an object's values, is refused. */
class WriteGuardsTest {
    static class Pin {
        @JsonIgnore
        String pin = "1234";

        public String getPIN() {
            return pin;
        }
    }

    static class InheritedPin extends Pin { }

    @JsonIgnoreProperties("cvv")
    static class IgnoredByClass {
        private final String cvv = "1234";

        public String getCVV() {
            return cvv;
        }
    }

    static class WriteOnly {
        @JsonProperty(access = JsonProperty.Access.WRITE_ONLY)
        private String ssn = "1234";

        public String getSSN() {
            return ssn;
        }
    }

    static class Flag {
        @JsonIgnore
        private final boolean isSuspect = true;

        public boolean isSuspect() {
            return isSuspect;
        }
    }

    static class HiddenTwice extends Pin {
        @JsonIgnore
        @Override
        public String getPIN() {
            return pin;
        }
    }

    static class Shown extends Pin {
        @JsonProperty
        @Override
        public String getPIN() {
            return "****";
        }
    }

    static final class NoGetters {
        long cents = 4990;
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME)
    static class TypedWithoutGetters {
        long cents = 4990;
    }

    static class Marker { }

    record Holder(NoGetters absent) { }

    static Stream<Arguments> refused() {
        Supplier<String> lambda = () -> "later";
        return Stream.of(
            Arguments.of(new Pin(), "getPIN() would reveal the ignored field pin"),
            Arguments.of(new InheritedPin(), "would reveal the ignored field pin"),
            Arguments.of(new IgnoredByClass(), "would reveal the ignored field cvv"),
            Arguments.of(new WriteOnly(), "would reveal the ignored field ssn"),
            Arguments.of(new Flag(), "would reveal the ignored field isSuspect"),
            Arguments.of(new NoGetters(), "without its fields"),
            Arguments.of(new TypedWithoutGetters(), "without its fields"),
            Arguments.of(new ByteArrayInputStream(new byte[1]), "without its fields"),
            Arguments.of(CompletableFuture.completedFuture("done"), "without its result"),
            Arguments.of(new FutureTask<>(() -> "later"), "without its result"),
            Arguments.of(lambda, "without its result"));
    }

    @ParameterizedTest(autoCloseArguments = false)
    @MethodSource("refused")
    void itIsRefusedAtAnyDepth(Object value, String reason) {
        for (Object whole : List.of(value, Map.of("nested", List.of(value)))) {
            String message = assertThrows(Misuse.class, () -> Json.payload(whole)).getMessage();
            assertTrue(message.contains(reason) && !message.contains("1234"), message);
        }
    }

    @Test
    void theRemediesAndObjectsWithoutValuesPass() {
        assertEquals("[{},{\"PIN\":\"****\"},{},{\"absent\":null}]",
            Json.payload(List.of(new HiddenTwice(), new Shown(), new Marker(), new Holder(null))));
    }

    @Test
    void theyHoldInJackson2sFormatToo() {
        assertEquals("{}", Mappers.writerLikeJackson2().writeValueAsString(new Pin()));
        for (Object value : List.of(new Flag(), new NoGetters())) {
            assertThrows(Misuse.class, () -> Mappers.writerLikeJackson2().writeValueAsString(value));
        }
    }
}
