package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.NullSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A request's path, as a part of its hash. */
class PathTest extends CallCase {
    private static final Map.Entry<String, String> REPLAYED = Map.entry("idempotent-replayed", "true");

    private final Call<Object, Object> refund = smsThatSucceeds().prepare(attempt -> { })
        .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { }).build();

    @ParameterizedTest
    @NullSource
    @ValueSource(strings = "{}")
    void onceRefusesAKeyForAnotherPath(String text) {
        byte[] body = text == null ? null : text.getBytes(UTF_8);
        assertEquals(201, cancel(request(body).path("/orders/7")).status());
        assertReplayed(cancel(request(body).path("/orders/7")));
        assertEquals("idempotency_key_reused", cancel(request(body).path("/orders/8")).code());
        assertEquals("idempotency_key_reused", cancel(request(body).path("/orders/7?all")).code());
        assertEquals(1, count("effect"));
    }

    @Test
    void soDoesRun() {
        assertEquals(201, refund.run(request(null).path("/orders/7"), null).status());
        assertReplayed(refund.run(request(null).path("/orders/7"), null));
        assertEquals("idempotency_key_reused", refund.run(request(null).path("/orders/8"), null).code());
        assertEquals(List.of("k"), sent);
    }

    @Test
    void theHashIsThatOfAPost() {
        cancel(request(BODY).mode(Request.Mode.JCS).path("/orders/7"));
        assertArrayEquals(bytesOf("SELECT idem_request_hash('POST', '/orders/7', '{}'::bytea, mode => 'jcs')"),
            bytesOf("SELECT request_hash FROM idem.idempotency"));
    }

    @Test
    void withoutAPathOnlyTheBodyIsHashedAndAlsoAcceptKeepsItsRetries() {
        byte[] ofBody = bytesOf("SELECT idem_hash('{}'::bytea)");
        cancel(request(BODY).path(null));
        assertArrayEquals(ofBody, bytesOf("SELECT request_hash FROM idem.idempotency"));
        assertEquals("idempotency_key_reused", cancel(request(BODY).path("/orders/7")).code());
        assertReplayed(cancel(request(BODY).path("/orders/7").alsoAccept(ofBody)));
    }

    @Test
    void itIsRefusedTogetherWithAHash() {
        assertThrows(IllegalArgumentException.class, () -> request(null).path("/orders/7").requestHash(new byte[16]));
        assertThrows(IllegalArgumentException.class, () -> request(null).requestHash(new byte[16]).path("/orders/7"));
    }

    @ParameterizedTest
    @ValueSource(chars = {0, 0xd83d, 0xde00})
    void aCharacterThatCannotBeSentIsTheClientsFault(char character) {
        Request request = request(null).path("/orders/" + character);
        assertEquals("request_malformed", assertThrows(BadRequest.class, () -> cancel(request)).code());
        assertEquals("request_malformed", assertThrows(BadRequest.class, () -> refund.run(request, null)).code());
        assertEquals(0, count("idem.idempotency"));
    }

    private static Request request(byte[] body) {
        return Request.of("shop", "k", body);
    }

    private static Response cancel(Request request) {
        return idem.once("cancel", request, id -> {
            jdbc.update("INSERT INTO effect VALUES (?, 'work', 'row')", id);
            return CREATED;
        });
    }

    private static void assertReplayed(Response response) {
        assertEquals(REPLAYED, response.headers().get(response.headers().size() - 1));
    }

    private static byte[] bytesOf(String query) {
        return jdbc.queryForObject(query, byte[].class);
    }
}
