package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import jakarta.servlet.http.HttpServletRequest;
import java.io.ByteArrayInputStream;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Which requests to an {@link Idempotent} method run, and which count as the same. */
class IdempotentRequestsTest extends StoreCase {
    private static final String TEA = "{\"item\": \"tea\"}";
    private static final String FORM = "application/x-www-form-urlencoded";
    private static final String REUSED = "idempotency_key_reused";

    @Test
    void aRetryIsReplayed() {
        var first = send(post("/orders", JSON, TEA));
        assertAnswer(201, "\"item\":\"tea\"", first);
        var retry = send(post("/orders", JSON, "{ \"item\":\"tea\" }"));
        assertReplay(first, retry);
        assertNotEquals(header(first, "Request-Id"), header(retry, "Request-Id"));
        assertStored(1, 1);
    }

    @Test
    void aDoubleClickRunsOnce() throws Exception {
        var entered = new CompletableFuture<Void>();
        var result = new CompletableFuture<String>();
        orders.follow(response -> {
            entered.complete(null);
            return result.get(DEADLINE.toSeconds(), TimeUnit.SECONDS);
        });
        var first = begin(post("/scripted"));
        try {
            entered.get(DEADLINE.toSeconds(), TimeUnit.SECONDS);
            orders.follow(response -> "again");
            assertAnswer(409, "operation_in_progress", send(post("/scripted")));
        } finally {
            result.complete("done");
        }
        assertReplay(first.join(), send(post("/scripted")));
        assertStored(1, 1);
    }

    @Test
    void twoUsersMayHaveOneKey() {
        var ashas = send(post("/orders", JSON, TEA));
        var bens = send(post("/orders", JSON, TEA).setHeader("User", "ben"));
        assertNotEquals(ashas.body(), bens.body());
        assertReplay(bens, send(post("/orders", JSON, TEA).setHeader("User", "ben")));
        assertStored(2, 2);
    }

    @Test
    void aKeyNeedsAUser() {
        assertAnswer(500, "Misuse: an idempotency key belongs", send(bare("/optional").header("Idempotency-Key", "k")));
        assertStored(0, 0);
    }

    @Test
    void aBadRequestGetsPastTheCatchAllHandler() {
        assertAnswer(400, "idempotency_key_missing", send(bare("/scripted")));
        assertAnswer(400, "key_malformed", send(post("/scripted").setHeader("Idempotency-Key", "k".repeat(256))));
        assertAnswer(400, "request_malformed", send(post("/orders", JSON, "{")));
        assertStored(0, 0);
    }

    @Test
    void withoutAnOptionalKeyTheHandlerRunsAsBefore() {
        assertReplay(send(post("/optional")), send(post("/optional")));
        orders.follow(response -> {
            throw new IllegalArgumentException("no transaction takes the row back");
        });
        assertAnswer(422, "no transaction", send(bare("/optional")));
        assertStored(2, 1);
    }

    @Test
    void safeMethodsPassThrough() {
        assertAnswer(200, "done", send(bare("/scripted").GET()));
        assertAnswer(200, "", send(post("/scripted").method("HEAD", BodyPublishers.noBody())));
        assertStored(2, 0);
    }

    @Test
    void theHashIsThatOfTheSqlFunction() {
        send(post("/echo?a=%20", "application/merge-patch+json; charset=utf-8", TEA));
        assertTrue(jdbc.queryForObject(
            "SELECT request_hash = idem_request_hash('POST', '/echo?a=%20', ?::text) FROM idem.idempotency",
            Boolean.class, TEA));
    }

    @Test
    void anotherMethodPathQueryOrBodyIsRefused() {
        send(post("/orders", JSON, TEA));
        assertAnswer(409, REUSED, send(post("/gifts", JSON, TEA)));
        assertAnswer(409, REUSED, send(post("/orders?express", JSON, TEA)));
        assertAnswer(409, REUSED, send(post("/orders", JSON, "{\"item\": \"rum\"}")));

        assertAnswer(200, "{ }", send(post("/echo", "text/plain", "{ }").setHeader("User", "ben")));
        assertAnswer(409, REUSED, send(post("/echo", "text/plain", "{}").setHeader("User", "ben")));
        assertAnswer(409, REUSED,
            send(post("/echo", "text/plain", "").setHeader("User", "ben").PUT(BodyPublishers.ofString("{ }"))));
    }

    @Test
    void aFormCountsByItsFields() {
        for (String method : List.of("POST", "PUT")) {
            empty();
            var first = send(form(method, "b=x+y&a=1&a=2"));
            assertEquals(List.of("a=1", "a=2", "b=x+y"), Stream.of(first.body().split("&")).sorted().toList());
            assertReplay(first, send(form(method, "a=1&a=2&b=x%20y")));
            assertAnswer(409, REUSED, send(form(method, "a=2&a=1&b=x+y")));
        }
    }

    @Test
    void anUploadCountsByItsFieldsAndFiles() {
        var first = send(upload("one", "Menu", "tea"));
        assertAnswer(200, "Menu: 3", first);
        assertReplay(first, send(upload("two", "Menu", "tea")));
        assertAnswer(409, REUSED, send(upload("one", "Menu", "rum")));
        assertAnswer(409, REUSED, send(upload("one", "Bill", "tea")));
    }

    @Test
    void aBodyThatAFilterHasConsumedIsNotEmpty() {
        for (HttpRequest.Builder request : List.of(post("/echo", JSON, TEA), chunked(TEA), form("POST", "a=1"),
                upload("one", "Menu", "tea"))) {
            assertAnswer(500, "Misuse: the body of this request", send(request.header("Consume", "yes")));
        }
        assertStored(0, 0);
    }

    @Test
    void anEmptyBodyIsAccepted() {
        for (HttpRequest.Builder request : List.of(post("/echo", JSON, ""), chunked(""), form("POST", ""),
                post("/scripted", "multipart/form-data; boundary=one", "--one--\r\n"))) {
            empty();
            assertAnswer(200, "", send(request));
            assertStored(1, 1);
        }
    }

    @Test
    void anInjectedRequestStillHasItsBody() {
        orders.follow(response -> {
            HttpServletRequest request =
                ((ServletRequestAttributes) RequestContextHolder.currentRequestAttributes()).getRequest();
            return request.getReader().readLine();
        });
        assertAnswer(200, TEA, send(post("/scripted", JSON, TEA)));
    }

    @Test
    void neitherTheWrapperNorOnceNeedsTheRightToHashARequest() throws SQLException {
        String right = "EXECUTE ON FUNCTION idem_request_hash(text, text, bytea, text[], text[], text[], text)";
        TestDatabase.execute(TestDatabase.NAME, "REVOKE " + right + " FROM " + TestDatabase.NAME);
        try {
            assertAnswer(200, "done", send(post("/scripted")));
            Response response = store.getBean(Idem.class).once("order", 1, "k", null, id -> DatabaseCase.CREATED);
            assertEquals(201, response.status());
        } finally {
            TestDatabase.execute(TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        }
    }

    private static HttpRequest.Builder form(String method, String body) {
        return post("/echo?a=0&q", FORM, body).method(method, BodyPublishers.ofString(body));
    }

    private static HttpRequest.Builder chunked(String body) {
        return post("/echo").POST(BodyPublishers.ofInputStream(() -> new ByteArrayInputStream(body.getBytes(UTF_8))));
    }

    private static HttpRequest.Builder upload(String boundary, String title, String content) {
        return post("/uploads", "multipart/form-data; boundary=" + boundary, """
            --%1$s
            Content-Disposition: form-data; name="title"

            %2$s
            --%1$s
            Content-Disposition: form-data; name="file"; filename="menu.txt"

            %3$s
            --%1$s--
            """.formatted(boundary, title, content).replace("\n", "\r\n"));
    }
}
