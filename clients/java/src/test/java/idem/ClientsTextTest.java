package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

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

    private static Response respondWith(Response response) {
        return store.getBean(Idem.class).once("order", 1, "k", null, id -> {
            jdbc.update("INSERT INTO effect VALUES (?, 'work', 'row')", id);
            return response;
        });
    }
}
