package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.SQLException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.core.NestedExceptionUtils;

/** What a client's JSON can't do to a request. */
class ClientsTextTest extends StoreCase {
    private static final String PROBLEM = "{\"type\":\"urn:idem:problem:x\",\"code\":\"%s\"}";

    @ParameterizedTest
    @ValueSource(ints = {200, 201, 207})
    void aSuccessThatEchoesAProblemIsCommitted(int status) {
        for (String code : new String[] {"operation_in_progress", "operation_uncertain", "\"no JSON"}) {
            empty();
            Response response = respondWith(Response.json(status, PROBLEM.formatted(code)));
            assertStored(1, 1);
            assertNull(response.code());
        }
    }

    @Test
    void soIsThatOfAWrappedHandlerWhoseClientChoosesTheMediaType() {
        var request = post("/echo", JSON, PROBLEM.formatted("operation_in_progress"))
            .header("Accept", "application/problem+json");
        var first = send(request);
        assertAnswer(200, "operation_in_progress", first);
        assertStored(1, 1);
        assertReplay(first, send(request));
    }

    @Test
    void anUncertainOutcomeIsStillRolledBack() {
        Response response = respondWith(Response.json(202, PROBLEM.formatted("operation_uncertain")));
        assertStored(0, 0);
        assertEquals("operation_uncertain", response.code());
    }

    @Test
    void aBodyWithTooManyValuesIsABadRequest() {
        String body = "[" + "0,".repeat(2_100_000) + "0]";
        assertAnswer(400, "request_malformed", send(post("/scripted", JSON, body)));

        BadRequest error = assertThrows(BadRequest.class,
            () -> store.getBean(Idem.class).once("order", 1, "k", body.getBytes(UTF_8), id -> DatabaseCase.CREATED));
        assertEquals("request_malformed", error.code());
        SQLException cause = assertInstanceOf(SQLException.class, NestedExceptionUtils.getRootCause(error));
        assertEquals("54000", cause.getSQLState());
        assertTrue(cause.getMessage().contains("names and values"), cause.getMessage());
        assertStored(0, 0);
    }

    @Test
    void aWrappedHandlersClientIsToldWhyItsBodyIsRefused() {
        assertAnswer(400, "duplicate member name", send(post("/scripted", JSON, "{\"a\": 1, \"a\": 2}")));
        assertStored(0, 0);
    }

    @Test
    void aByteOrderMarkIsSkipped() {
        assertReplay(send(post("/scripted", JSON, "\uFEFF{}")), send(post("/scripted", JSON, "{}")));
    }

    private static Response respondWith(Response response) {
        return store.getBean(Idem.class).once("order", 1, "k", null, id -> {
            jdbc.update("INSERT INTO effect VALUES (?, 'work', 'row')", id);
            return response;
        });
    }
}
