package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.http.HttpMethod;
import org.springframework.http.HttpStatusCode;
import org.springframework.http.ResponseEntity;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.client.RestClient;

/** Errors that send returns, and the reasons that operators see. */
class AnswersTest extends CallCase {
    public record Parcel(int statusCode) { }

    /** It has the getter of SdkServiceException, in version 2 of AWS's SDK. */
    public static class SesException extends RuntimeException {
        private static final long serialVersionUID = 1;

        public int statusCode() {
            return 429;
        }
    }

    private HttpServer provider;
    private int port;

    /** It answers with the first status in the path, and the rest of the path is the location. */
    @BeforeEach
    void startProvider() throws IOException {
        provider = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        provider.createContext("/", exchange -> {
            String path = exchange.getRequestURI().getPath();
            exchange.getResponseHeaders().set("Location", path.substring("/200".length()));
            exchange.sendResponseHeaders(Integer.parseInt(path.split("/")[1]), -1);
            exchange.close();
        });
        provider.start();
        port = provider.getAddress().getPort();
    }

    @AfterEach
    void stopProvider() {
        provider.stop(0);
    }

    @ParameterizedTest
    @ValueSource(ints = {301, 302, 303, 307, 308, 400, 401, 402, 403, 404, 405, 408, 429, 500, 503})
    void withoutRespondAndSettleOnlyASuccessIsAResult(int status) {
        List<Call.Send<Object, Object>> clients = List.of(
            (attempt, left) -> get(status),
            (attempt, left) -> Optional.of(get(status)),
            (attempt, left) -> ResponseEntity.status(status).build(),
            (attempt, left) -> new SimpleClientHttpRequestFactory().createRequest(uri(status), HttpMethod.POST)
                .execute());
        clients.forEach(client -> assertEquals("HTTP " + status, reasonAfter(client)));
    }

    @ParameterizedTest
    @ValueSource(ints = {301, 307, 308, 401, 408, 429, 500, 503})
    void someStatusesAreNoAnswerWithThemEither(int status) {
        assertEquals("HTTP " + status, reasonAfter(withRespond((attempt, left) -> get(status))));
        assertEquals("HTTP " + status, reasonAfter(withSettle((attempt, left) -> get(status))));
    }

    @Test
    void aSuccessIsAResultAndSoAreARefusalThatACallbackReadsAndAnyOtherObject() {
        assertCompletes(sms((attempt, left) -> get(200)));
        assertCompletes(withRespond((attempt, left) -> get(402)));
        assertCompletes(withSettle((attempt, left) -> get(402)));
        assertCompletes(sms((attempt, left) -> new Parcel(503)));
    }

    @ParameterizedTest
    @CsvSource({"/301/200,301", "/302/200,302", "/302/402,302", "/302/307/200,302", "/307/302/200,302"})
    void theResponseToAGetInPlaceOfTheCallIsNoAnswer(String path, int redirect) {
        assertEquals("HTTP " + redirect, reasonAfter((attempt, left) -> postAndFollow(path)));
        assertEquals("HTTP " + redirect, reasonAfter(withSettle((attempt, left) -> postAndFollow(path))));
    }

    @Test
    void thePageAfterA303IsAResultOnlyIfACallbackReadsIt() {
        assertEquals("HTTP 303", reasonAfter((attempt, left) -> postAndFollow("/303/200")));
        assertCompletes(withSettle((attempt, left) -> postAndFollow("/303/200")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"/307/200", "/308/200"})
    void aSuccessAfterAnotherRedirectIsAResult(String path) {
        assertCompletes(sms((attempt, left) -> postAndFollow(path)));
    }

    @Test
    void aResponseThatNoCallbackGetsIsClosed() {
        var closed = new AtomicInteger();
        class Streamed extends ResponseEntity<Void> implements AutoCloseable {
            Streamed(int status) {
                super(HttpStatusCode.valueOf(status));
            }

            @Override
            public void close() {
                closed.incrementAndGet();
            }
        }
        assertCompletes(withSettle((attempt, left) -> new Streamed(200)));
        assertEquals(0, closed.get());
        assertEquals("HTTP 503", reasonAfter(withSettle((attempt, left) -> new Streamed(503))));
        assertEquals(1, closed.get());
    }

    @Test
    void anErrorThatAskReturnsSettlesNothing() {
        reasonAfter((attempt, left) -> null);
        makeDue("a");
        smsThatSucceeds().build().reconcile(attempt -> get(503));
        smsThatSucceeds().build().reconcile(attempt -> get(404));
        withSettle((attempt, left) -> true).build().reconcile(attempt -> get(503));
        withSettle((attempt, left) -> true).build().reconcile(attempt -> postAndFollow("/302/200"));
        assertEquals(0, records(COMPLETED));
        smsThatSucceeds().build().reconcile(attempt -> get(200));
        assertEquals(1, records(COMPLETED));
    }

    @Test
    void theReasonTellsTheKindOfFailure() {
        assertEquals("TooManyRequests: HTTP 429",
            reasonAfter((attempt, left) -> RestClient.create().get().uri(uri(429)).retrieve().toBodilessEntity()));
        provider.stop(0);
        assertEquals("ConnectException: connection refused", reasonAfter((attempt, left) -> get(200)));
        assertEquals("ResourceAccessException: connection refused",
            reasonAfter((attempt, left) -> RestClient.create().get().uri(uri(200)).retrieve().toBodilessEntity()));

        assertReason("ExecutionException: timeout", new ExecutionException(new SocketTimeoutException("secret")));
        assertReason("HttpConnectTimeoutException",
            new HttpConnectTimeoutException("secret").initCause(new ConnectException()));
        assertReason("ConnectException", new ConnectException().initCause(new UnresolvedAddressException()));
        assertReason("SocketException", new SocketException("Connection reset"));
    }

    @Test
    void theReasonHasTheStatusOfAnErrorOfAws() {
        assertReason("SesException: HTTP 429", new SesException());
    }

    @Test
    void withAWindowTheReasonIsKeptAndTheBackoffOfRecoverDoesNotGrow() throws Exception {
        schedule("a");
        Call<Object, Object> call = sms((attempt, left) -> get(401)).dedupWindow(Duration.ofDays(1))
            .backoff(Duration.ofMinutes(2)).build();
        asOwner("UPDATE idem.idempotency SET unknown_at = now() - interval '1 hour'");
        call.recover();
        assertEquals(1, records("state = 'IN_PROGRESS' AND unknown_reason = 'HTTP 401'"));
        assertDelay(Duration.ofMinutes(2));
    }

    private void assertReason(String expected, Throwable error) {
        assertEquals(expected, reasonAfter((attempt, left) -> {
            throw (Exception) error;
        }));
    }

    private String reasonAfter(Call.Send<Object, Object> send) {
        return reasonAfter(sms(send));
    }

    private String reasonAfter(Call.Builder<Object, Object> call) {
        makeOne(call);
        assertEquals(1, records("state = 'UNKNOWN'"));
        return reason();
    }

    private void assertCompletes(Call.Builder<Object, Object> call) {
        makeOne(call);
        assertEquals(1, records(COMPLETED));
    }

    private void makeOne(Call.Builder<Object, Object> call) {
        empty();
        schedule("a");
        call.build().recover();
    }

    private Call.Builder<Object, Object> withRespond(Call.Send<Object, Object> send) {
        return sms(send).respond((attempt, result) -> CREATED);
    }

    private Call.Builder<Object, Object> withSettle(Call.Send<Object, Object> send) {
        return sms(send).settle((attempt, result) -> { });
    }

    private HttpResponse<Void> postAndFollow(String path) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path))
            .POST(HttpRequest.BodyPublishers.noBody());
        try (HttpClient client = HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NORMAL).build()) {
            return client.send(request.build(), HttpResponse.BodyHandlers.discarding());
        }
    }

    private HttpResponse<Void> get(int status) throws IOException, InterruptedException {
        try (HttpClient client = HttpClient.newHttpClient()) {
            return client.send(HttpRequest.newBuilder(uri(status)).build(), HttpResponse.BodyHandlers.discarding());
        }
    }

    private URI uri(int status) {
        return URI.create("http://127.0.0.1:" + port + "/" + status);
    }
}
