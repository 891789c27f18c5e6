package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.dao.DataAccessException;

/** The rotation of a secret in docs/hashing.md, with alsoAccept. */
class RotationTest extends CallCase {
    private static final String CARD = "{\"number\": \"4111111111111111\"}";
    private static final String OTHER_CARD = "{\"number\": \"5555555555554444\"}";
    private static final String REUSED = "idempotency_key_reused";

    /** The programs that are deployed in turn. */
    enum Step {
        BEFORE, ACCEPTS_NEW, CLAIMS_WITH_NEW, AFTER;

        Request request(String body) {
            Request request = Request.of("asha", "key", null);
            return switch (this) {
                case BEFORE -> request.requestHash(hmac("old", body));
                case ACCEPTS_NEW -> request.requestHash(hmac("old", body)).alsoAccept(hmac("new", body));
                case CLAIMS_WITH_NEW -> request.requestHash(hmac("new", body)).alsoAccept(hmac("old", body));
                case AFTER -> request.requestHash(hmac("new", body));
            };
        }
    }

    @BeforeAll
    static void addSecrets() throws SQLException {
        asOwner("SELECT idem.hash_key_add('old'), idem.hash_key_add('new')");
    }

    @ParameterizedTest
    @CsvSource({
        "BEFORE, ACCEPTS_NEW", "ACCEPTS_NEW, BEFORE",
        "ACCEPTS_NEW, CLAIMS_WITH_NEW", "CLAIMS_WITH_NEW, ACCEPTS_NEW",
        "CLAIMS_WITH_NEW, AFTER", "AFTER, CLAIMS_WITH_NEW"})
    void aRetryAcrossAStepIsReplayedAndAnotherBodyIsNot(Step first, Step retry) {
        assertReplayed(addCard(first.request(CARD)), addCard(retry.request(CARD)));
        assertEquals(REUSED, addCard(retry.request(OTHER_CARD)).code());
        assertEquals(1, count("effect"));
    }

    @Test
    void withoutTheOptionARetryIsRefused() {
        addCard(Step.BEFORE.request(CARD));
        Response retry = addCard(Step.AFTER.request(CARD));
        assertEquals(409, retry.status());
        assertEquals(REUSED, retry.code());
        assertEquals(1, count("effect"));
    }

    @Test
    void itWorksWithABodyAndWithSeveralHashes() {
        Response first = addCard(Step.AFTER.request(CARD));
        assertReplayed(first,
            addCard(Request.of("asha", "key", CARD.getBytes(UTF_8)).alsoAccept(hmac("old", CARD), hmac("new", CARD))));
        assertEquals(1, count("effect"));
    }

    @Test
    void aBadHashIsTheFaultOfTheProgram() {
        for (byte[] hash : new byte[][] {new byte[15], new byte[65], null}) {
            Request request = Step.AFTER.request(CARD).alsoAccept(hmac("old", CARD), hash);
            var error = assertThrows(DataAccessException.class, () -> addCard(request));
            assertContains(error.getMostSpecificCause().getMessage(), "also_accept");
        }
        assertEquals(0, count("effect") + count("idem.idempotency"));
    }

    @Test
    void aCallThatIsResumedAcrossTheRotationSendsTheFirstCallKey() {
        List<String> callKeys = new CopyOnWriteArrayList<>();
        Call<Object, Boolean> pay = idem.call("payment", Object.class)
            .namespace("payments/test").timeout(HOUR).dedupWindow(HOUR.multipliedBy(24))
            .prepare(attempt -> jdbc.update("INSERT INTO effect VALUES (?, 'prepare', '')", attempt.resourceId()))
            .send((attempt, left) -> {
                callKeys.add(attempt.callKey());
                return callKeys.size() == 1 ? null : Boolean.TRUE;
            })
            .respond((attempt, charged) -> CREATED).settle((attempt, charged) -> { }).unknown(id -> { })
            .build();

        assertEquals(503, pay.run(Step.ACCEPTS_NEW.request(CARD), null).status());
        jdbc.execute("SELECT idem.test_end_lease('asha', 'key')");
        assertEquals(REUSED, pay.run(Step.AFTER.request(CARD), null).code());
        assertEquals(201, pay.run(Step.CLAIMS_WITH_NEW.request(CARD), null).status());
        assertEquals(List.of(callKeys.get(0), callKeys.get(0)), callKeys);
        assertEquals(1, count("effect"));
    }

    private static byte[] hmac(String secret, String body) {
        return jdbc.queryForObject("SELECT idem_request_hmac(?, 'POST', '/cards', ?)", byte[].class, secret, body);
    }

    private static Response addCard(Request request) {
        return idem.once("card", request, id -> {
            jdbc.update("INSERT INTO effect VALUES (?, 'work', '')", id);
            return Response.json(201, Map.of("card", id));
        });
    }

    private static void assertReplayed(Response first, Response retry) {
        assertEquals(List.of(201, 201), List.of(first.status(), retry.status()));
        assertArrayEquals(first.body(), retry.body());
    }
}
