package idem;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.store.BodyMeter;
import idem.store.Orders;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.Socket;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.util.List;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.context.ConfigurableApplicationContext;

/** How large the body of a request to an {@link Idempotent} method may be. */
class BodyLimitTest extends StoreCase {
    private static final int MEGABYTE = 1 << 20;
    private static final int DEFAULT_LIMIT = 32 * MEGABYTE;
    private static final int LOW_LIMIT = 1024;
    private static final String TEXT = "text/plain";
    private static final String FORM = "application/x-www-form-urlencoded";

    private static ConfigurableApplicationContext strictStore;

    enum Framing { CONTENT_LENGTH, CHUNKED }

    @BeforeAll
    static void startStrictStore() {
        strictStore = startWith("--idem.max-body-size=1KB");
    }

    @AfterAll
    static void stopStrictStore() {
        strictStore.close();
    }

    @ParameterizedTest
    @EnumSource
    void aBodyAtTheLimitIsAccepted(Framing framing) throws IOException {
        assertEquals(200, statusOfStream(store, framing, TEXT, DEFAULT_LIMIT));
        assertEquals(DEFAULT_LIMIT, bytesRead());
        assertStored(1, 1);
    }

    @ParameterizedTest
    @EnumSource
    void aLargerBodyIsRefusedUnreadAndItsKeyStaysUnused(Framing framing) throws IOException {
        for (int size : List.of(DEFAULT_LIMIT + 1, 300 * MEGABYTE)) {
            assertEquals(413, statusOfStream(store, framing, TEXT, size));
            assertEquals(framing == Framing.CHUNKED ? DEFAULT_LIMIT + 1 : 0, bytesRead());
            assertStored(0, 0);
        }
        assertAnswer(200, "done", send(post("/scripted", TEXT, "tea")));
        assertStored(1, 1);
    }

    @Test
    void aHugeFormIsRefusedUnread() throws IOException {
        assertEquals(413, statusOfStream(store, Framing.CONTENT_LENGTH, FORM, 300 * MEGABYTE));
        assertEquals(0, bytesRead());
        assertStored(0, 0);
    }

    @ParameterizedTest
    @EnumSource
    void thePropertyLowersTheLimitOfBodiesAndForms(Framing framing) {
        String atLimit = "a=" + "x".repeat(LOW_LIMIT - 2);
        for (String method : List.of("POST", "PUT")) {
            for (String type : List.of(TEXT, FORM)) {
                empty();
                assertAnswer(413, "\"status\":413", send(toStrictStore(method, framing, type, atLimit + "x")));
                assertStored(0, 0);
                assertAnswer(200, atLimit, send(toStrictStore(method, framing, type, atLimit)));
                assertStored(1, 1);
            }
        }
    }

    @Test
    void thePropertyRaisesOrRemovesTheLimit() throws IOException {
        for (String limit : List.of("4GB", "-1")) {
            empty();
            try (ConfigurableApplicationContext generous = startWith("--idem.max-body-size=" + limit)) {
                generous.getBean(Orders.class).follow(response -> "done");
                assertEquals(200, statusOfStream(generous, Framing.CHUNKED, TEXT, DEFAULT_LIMIT + 1));
            }
            assertStored(1, 1);
        }
    }

    @Test
    void aMalformedPropertyFailsTheStart() {
        String log = DatabaseCase.logOf(
            () -> assertThrows(BindException.class, () -> startWith("--idem.max-body-size=large").close()));
        assertTrue(log.contains("idem.max-body-size"), log);
    }

    @Test
    void theLogNamesTheProperty() {
        HttpRequest.Builder request = toStrictStore("POST", Framing.CHUNKED, TEXT, "x".repeat(LOW_LIMIT + 1));
        BankCase.assertLogged(List.of("\"echo\" .*413.* 1024 bytes.*idem\\.max-body-size"),
            BankCase.logOf(() -> send(request)));
    }

    @ParameterizedTest
    @EnumSource
    void anUploadHasOnlySpringsLimits(Framing framing) {
        String body = """
            --one
            Content-Disposition: form-data; name="file"; filename="menu.txt"

            %s
            --one--
            """.formatted("x".repeat(2 * LOW_LIMIT)).replace("\n", "\r\n");
        assertAnswer(200, "", send(toStrictStore("POST", framing, "multipart/form-data; boundary=one", body)));
        assertStored(1, 1);
    }

    private static long bytesRead() {
        return store.getBean(BodyMeter.class).bytesRead();
    }

    private static HttpRequest.Builder toStrictStore(String method, Framing framing, String type, String body) {
        HttpRequest.BodyPublisher content = framing == Framing.CHUNKED
            ? BodyPublishers.ofInputStream(() -> new ByteArrayInputStream(body.getBytes(US_ASCII)))
            : BodyPublishers.ofString(body);
        return BankCase.post(strictStore, "/echo", type, "").method(method, content)
            .header("User", "asha").header("Idempotency-Key", "key-1");
    }

    /** Java's own client reads no response until it has sent the whole body, which the server does not wait for. */
    private static int statusOfStream(ConfigurableApplicationContext service, Framing framing, String type, int size)
            throws IOException {
        String head = """
            POST /scripted HTTP/1.1
            Host: 127.0.0.1
            User: asha
            Idempotency-Key: key-1
            Meter: yes
            Content-Type: %s
            %s

            """.formatted(type, framing == Framing.CHUNKED ? "Transfer-Encoding: chunked" : "Content-Length: " + size);
        int port = service.getEnvironment().getRequiredProperty("local.server.port", Integer.class);
        try (var socket = new Socket("127.0.0.1", port)) {
            socket.setSoTimeout((int) DEADLINE.toMillis());
            OutputStream request = socket.getOutputStream();
            request.write(head.replace("\n", "\r\n").getBytes(US_ASCII));
            new Thread(new FutureTask<>(() -> writeBody(request, framing, size))).start();
            String start = new String(socket.getInputStream().readNBytes("HTTP/1.1 200".length()), US_ASCII);
            return Integer.parseInt(start.split(" ")[1]);
        }
    }

    /** It fails if the server closes the connection, as it does after a 413. */
    private static Void writeBody(OutputStream request, Framing framing, int size) throws IOException {
        boolean isChunked = framing == Framing.CHUNKED;
        for (int left = size; left > 0; left -= MEGABYTE) {
            String part = "x".repeat(Math.min(left, MEGABYTE));
            request.write((isChunked ? chunkOf(part) : part).getBytes(US_ASCII));
        }
        if (isChunked) {
            request.write(chunkOf("").getBytes(US_ASCII));
        }
        return null;
    }

    private static String chunkOf(String content) {
        return Integer.toHexString(content.length()) + "\r\n" + content + "\r\n";
    }
}
