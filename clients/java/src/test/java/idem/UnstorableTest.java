package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.common.Fault;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.transaction.support.TransactionTemplate;

/** What PostgreSQL can't store is refused before it gets there, since the server would quote the data. */
class UnstorableTest extends CallCase {
    private static final String SECRET = "DE02-1203";

    private final Call<Object, Object> sms = smsThatSucceeds().prepare(attempt -> { })
        .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { }).build();

    static Stream<Object> notFinite() {
        return Stream.of(Double.NaN, Double.POSITIVE_INFINITY, Double.NEGATIVE_INFINITY, Float.NaN,
            new double[] {1, Double.NaN}, new float[] {Float.NEGATIVE_INFINITY}, List.of("\\", "\"", Double.NaN))
            .map(value -> Map.of("iban", SECRET, "rate", value));
    }

    static Stream<Object> notForJsonb() {
        Stream<Object> objects = Stream.of("\0", "\\\0", "\ud83d", "\ude00", "\ude00\ud83d")
            .flatMap(text -> Stream.of(Map.of("iban", SECRET + text), Map.of(text, SECRET)));
        Stream<Object> texts = Stream.of("NaN", "-Infinity", "\"\0\"", "\"\\u0000\"", "\"\\\\\\u0000\"", "\"\\uD83D\"",
            "\"\\ude00\"", "\"\\ud83d\\ud83d\\ude00\"").map(value -> "{\"" + SECRET + "\": " + value + "}");
        return Stream.concat(objects, texts);
    }

    @ParameterizedTest(name = "{index}")
    @MethodSource({"notFinite", "notForJsonb"})
    void aPayloadAndAContextAreRefused(Object value) {
        assertRefusedUnsent("the event's payload", () -> own.emit("t", "k", "paid", value));
        assertRefusedUnsent("the call's context", () -> sms.schedule("shop", "a", value));
        assertMalformed("the call's context", () -> sms.run("shop", "a", BODY, value));
        assertEquals(0, count("idem.idempotency"));
    }

    @ParameterizedTest
    @MethodSource("notFinite")
    void aResponseHasOnlyFiniteNumbers(Object document) {
        assertMalformed("the response's document", () -> Response.json(200, document));
    }

    @ParameterizedTest(name = "{index}")
    @ValueSource(chars = {0, 0xd83d, 0xde00})
    void eachTextIsRefused(char character) {
        String text = SECRET + character;
        assertEventRefused("topic", Event.of(text, "k", "paid", null));
        assertEventRefused("key", Event.of("t", text, "paid", null));
        assertEventRefused("type", Event.of("t", "k", text, null));
        assertEventRefused("headers", Event.of("t", "k", "paid", null).headers(Map.of("note", text)));
        assertEventRefused("headers", Event.of("t", "k", "paid", null).headers(Map.of(text, "note")));
        assertEventRefused("onceKey", Event.of("t", "k", "paid", null).onceKey(text));
        assertEventRefused("aggregateType", Event.of("t", "k", "paid", null).aggregateType(text));
        assertEventRefused("aggregateId", Event.of("t", "k", "paid", null).aggregateId(text));
        assertRefusedUnsent("the principal", () -> sms.schedule(text, "a", null));
        assertRefusedUnsent("the call's key", () -> sms.schedule("shop", text, null));
        assertRefusedUnsent("the call's key", () -> sms.cancel("shop", text));
        assertMalformed("the principal", () -> own.once("order", text, "a", BODY, id -> CREATED));

        var response = new Response(201, BODY, List.of(Map.entry("location", text)));
        assertMalformed("the response's headers", () -> own.once("order", "shop", "a", BODY, id -> response));
        assertEquals(0, count("idem.idempotency"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"NaN", "\"-Infinity", "\\u0000", "\\\\u0000", "\\ud83d", "\ud83d\ude00"})
    void aStringThatOnlyLooksLikeThemIsStored(String text) {
        emit(Map.of("note", text));
        assertEquals(text, jdbc.queryForObject("SELECT payload ->> 'note' FROM idem.test_events()", String.class));
    }

    @Test
    void soAreNullAndAnEscapedPair() {
        emit("[null, \"\\uD83D\\ude00\"]");
        assertEquals("[null, \"\ud83d\ude00\"]",
            jdbc.queryForObject("SELECT payload::text FROM idem.test_events()", String.class));
    }

    @Test
    void bytesMayHaveANul() {
        emit(new byte[] {0});
        assertEquals(1, count("idem.test_events()"));

        own.once("order", "shop", "a", BODY, id -> Response.json(201, Map.of("note", "\0")));
        assertArrayEquals("{\"note\":\"\\u0000\"}".getBytes(UTF_8),
            own.once("order", "shop", "a", BODY, id -> CREATED).body());
    }

    private void emit(Object payload) {
        new TransactionTemplate(manager).executeWithoutResult(status -> own.emit("t", "k", "paid", payload));
    }

    private void assertEventRefused(String part, Event event) {
        assertRefusedUnsent("the event's " + part, () -> own.emit(event));
    }

    private void assertRefusedUnsent(String name, Executable action) {
        List<String> statements = new ArrayList<>();
        new TransactionTemplate(manager).executeWithoutResult(status -> {
            observer = statements::add;
            assertMalformed(name, action);
            assertEquals(List.of(), statements);
            observer = event -> { };
        });
    }

    private static void assertMalformed(String name, Executable action) {
        var error = assertThrows(IllegalArgumentException.class, action);
        assertEquals(Fault.MALFORMED, Fault.of(error));
        assertContains(error.getMessage(), name);
        assertFalse(error.getMessage().contains(SECRET), error.getMessage());
        assertNull(error.getCause());
    }
}
