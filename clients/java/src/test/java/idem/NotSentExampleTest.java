package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the example in the doc comment of NotSent, with its real client, against a gateway on loopback. */
class NotSentExampleTest extends CallCase {
    private static final String SOURCE = """
        import tools.jackson.databind.ObjectMapper;
        import idem.*;
        import java.io.IOException;
        import java.net.*;
        import java.net.http.*;
        import java.time.Duration;

        public class Example {
            public static <Sms> Call.Send<Sms, String> sendTo(URI gatewayUri) {
                var json = new ObjectMapper();
                %s
                return send;
            }
        }
        """;
    private static final String HOST = "127.0.0.1";

    private interface Reaction {
        void on(Socket connection) throws IOException;
    }

    private static Path classes;

    /** Its port is taken, but nothing listens there. */
    private final Socket closed = new Socket();
    private ServerSocket gateway;

    @BeforeAll
    static void compileExample(@TempDir Path folder) throws IOException {
        String example = JavadocExamples.of(Path.of("src/main/java/idem/NotSent.java")).get(0);
        JavadocExamples.compile(folder.resolve("Example.java"), SOURCE.formatted(example));
        classes = folder;
    }

    @BeforeEach
    void openPortsAndSchedule() throws IOException {
        closed.bind(new InetSocketAddress(HOST, 0));
        gateway = new ServerSocket(0, 0, InetAddress.getByName(HOST));
        new TransactionTemplate(manager).executeWithoutResult(
            status -> smsThatSucceeds().build().schedule("shop", "a", Map.of("phone", "+15550100")));
    }

    @AfterEach
    void closePorts() throws IOException {
        closed.close();
        gateway.close();
    }

    @Test
    void afterARefusedConnectionTheSmsStaysDueAndGoesOutLater() throws Exception {
        recover(closed.getLocalPort(), Duration.ofMinutes(1));
        assertEquals("not sent: ConnectException: connection refused", reason());
        assertEquals(1, records(DUE));

        makeDue("a");
        recoverWhileGateway(answers(200));
        assertEquals(1, records(COMPLETED));
    }

    /** The redirect leads to the closed port, whose refusal would say nothing about the first request. */
    @ParameterizedTest
    @CsvSource({"401, true", "429, true", "500, false", "303, false"})
    void onlyAStatusThatProvesItKeepsTheSmsDue(int status, boolean staysDue) throws Exception {
        recoverWhileGateway(answers(status));
        assertEquals(1, records(staysDue ? DUE : "state = 'UNKNOWN'"));
    }

    @Test
    void afterAResetTheOutcomeIsUnknown() throws Exception {
        recoverWhileGateway(connection -> connection.setSoLinger(true, 0));
        assertEquals(1, records("state = 'UNKNOWN' AND unknown_reason = 'IOException'"));
    }

    /** The system accepts the connection and the request, and nobody answers. */
    @Test
    void afterAReadTimeoutTheOutcomeIsUnknown() throws Exception {
        recover(gateway.getLocalPort(), Duration.ofSeconds(1));
        assertEquals(1, records("state = 'UNKNOWN' AND unknown_reason LIKE 'Http%TimeoutException'"));
    }

    private Reaction answers(int status) {
        String response = "HTTP/1.1 %d X\r\nLocation: %s\r\nConnection: close\r\nContent-Length: 7\r\n\r\nreceipt"
            .formatted(status, uriOf(closed.getLocalPort()));
        return connection -> connection.getOutputStream().write(response.getBytes(UTF_8));
    }

    /** The gateway takes one request, and then refuses connections, so that a retry would look like "not sent". */
    private void recoverWhileGateway(Reaction reaction) throws Exception {
        var serving = new FutureTask<Void>(() -> {
            try (Socket connection = gateway.accept()) {
                gateway.close();
                readToEndOfJson(connection.getInputStream());
                reaction.on(connection);
            }
            return null;
        });
        new Thread(serving).start();
        recover(gateway.getLocalPort(), Duration.ofMinutes(1));
        serving.get(1, TimeUnit.MINUTES);
    }

    private static void readToEndOfJson(InputStream request) throws IOException {
        int next = request.read();
        while (next != '}' && next != -1) {
            next = request.read();
        }
    }

    @SuppressWarnings("unchecked")
    private void recover(int port, Duration timeout) throws IOException, ReflectiveOperationException {
        try (var loader = new URLClassLoader(new URL[] {classes.toUri().toURL()})) {
            var send = (Call.Send<Object, String>) loader.loadClass("Example").getMethod("sendTo", URI.class)
                .invoke(null, uriOf(port));
            sms((attempt, left) -> send.send(attempt, timeout)).build().recover();
        }
    }

    private static URI uriOf(int port) {
        return URI.create("http://" + HOST + ":" + port + "/");
    }
}
