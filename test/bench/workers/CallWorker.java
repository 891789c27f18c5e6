import com.zaxxer.hikari.HikariDataSource;
import idem.Attempt;
import idem.Idem;
import idem.NotSent;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** Usage: CallWorker CONCURRENCY PORT OPERATION... It is worker.py with the Java package. */
final class CallWorker {
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private final String port;
    private final String operation;

    private CallWorker(String port, String operation) {
        this.port = port;
        this.operation = operation;
    }

    public static void main(String[] arguments) {
        int concurrency = Integer.parseInt(arguments[0]);
        LoggingSystem.get(CallWorker.class.getClassLoader()).setLogLevel(LoggingSystem.ROOT_LOGGER_NAME, LogLevel.WARN);

        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/" + System.getenv("PGDATABASE"));
        pool.setUsername(System.getenv("PGUSER"));
        var idem = new Idem(pool, new JdbcTransactionManager(pool));

        var spring = new GenericApplicationContext();
        for (String operation : List.of(arguments).subList(2, arguments.length)) {
            var worker = new CallWorker(arguments[1], operation);
            spring.registerBean(operation, SmartLifecycle.class, () -> worker.work(idem, concurrency));
        }
        spring.registerShutdownHook();
        spring.refresh();
    }

    private SmartLifecycle work(Idem idem, int concurrency) {
        return idem.call(operation, Map.class).namespace("workers")
            .timeout(Duration.ofSeconds(5)).backoff(Duration.ofMillis(200))
            .dedupWindow(Duration.ofHours("payment".equals(operation) ? 1 : 0))
            .independentFailures("webhook".equals(operation))
            .send(this::send).build().work(concurrency);
    }

    private Boolean send(Attempt<?> attempt, Duration left) throws IOException, InterruptedException {
        URI uri = URI.create("http://127.0.0.1:%s/%s/%s/%s/%d"
            .formatted(port, operation, attempt.key(), attempt.callKey(), ProcessHandle.current().pid()));
        var request = HttpRequest.newBuilder(uri).timeout(left).POST(HttpRequest.BodyPublishers.noBody()).build();
        int status;
        try {
            status = HTTP.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
        } catch (ConnectException refused) {
            throw new NotSent(refused);
        }
        if (status == 429) {
            throw new NotSent();
        }
        return status == 200 ? Boolean.TRUE : null;
    }
}
