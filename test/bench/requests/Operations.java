import static java.nio.charset.StandardCharsets.UTF_8;

import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import com.zaxxer.hikari.HikariDataSource;
import idem.Call;
import idem.Idem;
import idem.Inbox;
import idem.Message;
import idem.Response;
import java.io.File;
import java.io.IOException;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.Assert;

/** Usage: Operations jdbc|jpa. It is operations.py with the Java package. */
final class Operations {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int CREATED = 201;

    private final JsonNode statements = JSON.readTree(new File("test/bench/requests/statements.json"));
    private final MessageDigest sha256 = MessageDigest.getInstance("SHA-256");
    private final JdbcTemplate db;
    private final TransactionTemplate transactions;
    private final Idem idem;
    private byte[] body;
    private JsonNode document;

    private Operations(HikariDataSource pool, PlatformTransactionManager manager)
            throws IOException, NoSuchAlgorithmException {
        db = new JdbcTemplate(pool);
        transactions = new TransactionTemplate(manager);
        idem = new Idem(pool, manager);
    }

    public static void main(String[] arguments) throws IOException, NoSuchAlgorithmException {
        LoggingSystem.get(Operations.class.getClassLoader()).setLogLevel(LoggingSystem.ROOT_LOGGER_NAME, LogLevel.OFF);
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl(
                "jdbc:postgresql://127.0.0.1:%s/%s".formatted(System.getenv("PGPORT"), System.getenv("PGDATABASE")));
            pool.setUsername(System.getenv("PGUSER"));
            pool.setMaximumPoolSize(1);
            new Operations(pool, "jpa".equals(arguments[0]) ? jpa(pool) : new JdbcTransactionManager(pool)).serve();
        }
    }

    private static PlatformTransactionManager jpa(HikariDataSource pool) {
        var factory = new LocalContainerEntityManagerFactoryBean();
        factory.setDataSource(pool);
        factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
        factory.setPackagesToScan("none");
        factory.afterPropertiesSet();
        return new JpaTransactionManager(factory.getObject());
    }

    private void serve() throws IOException {
        var ways = Map.of("idem", throughIdem(), "hand", byHand());
        for (String line = IO.readln(); line != null; line = IO.readln()) {
            String[] words = line.split(" ", 4);
            body = words[3].getBytes(UTF_8);
            document = JSON.readTree(body);
            var way = ways.get(words[0]);
            Consumer<String> operation =
                way.getOrDefault(words[1], _ -> way.get("once").accept("replay-" + body.length));
            List<String> keys =
                Stream.generate(() -> UUID.randomUUID().toString()).limit(Integer.parseInt(words[2])).toList();
            query("mark");
            long start = System.nanoTime();
            keys.forEach(operation);
            long nanos = System.nanoTime() - start;
            query("mark");
            IO.println(nanos / 1e9);
        }
    }

    private Map<String, Consumer<String>> byHand() {
        return Map.of(
            "once", key -> transact(() -> claim(key).forEach(orderId -> finish(key, orderId))),
            "call", key -> {
                String orderId = transactions.execute(_ -> claim(key).getFirst());
                transact(() -> {
                    update("paid", orderId);
                    finish(key, orderId);
                });
            },
            "emit", key -> withOrder(key, () -> update("event", key, document.toString())),
            "schedule", key -> withOrder(key, () -> update("job", key, document.toString())),
            "message", key -> transact(() -> query("remember", key).forEach(_ -> update("order", key))));
    }

    /** The new order's id, or none for a replay. */
    private List<String> claim(String key) {
        String digest = HexFormat.of().formatHex(sha256.digest(body));
        List<String> claimed = query("claim", key, digest);
        if (claimed.isEmpty()) {
            Assert.state(digest.equals(query("read", key).getFirst()), "the key was reused");
        } else {
            update("order", claimed.getFirst());
        }
        return claimed;
    }

    private void finish(String key, String orderId) {
        update("event", orderId, document.toString());
        update("store", JSON.createObjectNode().put("order", orderId).toString(), key);
    }

    private Map<String, Consumer<String>> throughIdem() {
        var reminder = call("reminder").build();
        var payment = call("payment").dedupWindow(Duration.ofHours(1))
            .prepare(attempt -> update("order", attempt.resourceId().toString()))
            .respond((attempt, _) -> Response.json(CREATED, Map.of("order", attempt.resourceId())))
            .settle((attempt, _) -> {
                update("paid", attempt.resourceId().toString());
                idem.emit("shop.orders", attempt.resourceId(), "order-paid", document);
            })
            .unknown(_ -> Assert.state(false, "a call has become UNKNOWN"))
            .build();
        Inbox inbox = idem.inbox("shop", message -> update("order", new String(message.key(), UTF_8)));
        return Map.of(
            "once", key -> requireCreated(idem.once("order", 42, key, body, this::place)),
            "call", key -> requireCreated(payment.run(42, key, body, Map.of("cents", 490))),
            "emit", key -> transact(() -> place(key)),
            "schedule", key -> withOrder(key, () -> reminder.schedule(42, key, JSON.convertValue(document, Map.class))),
            "message", key -> inbox.handle(new Message("shop.orders", 0, 0, key, key, body, List.of())));
    }

    private Call.Builder<Object, Boolean> call(String operation) {
        return idem.call(operation, Object.class).namespace("bench").timeout(Duration.ofMinutes(5))
            .send((_, _) -> true);
    }

    private Response place(Object orderId) {
        update("order", orderId.toString());
        idem.emit("shop.orders", orderId, "order-placed", document);
        return Response.json(CREATED, Map.of("order", orderId));
    }

    private static void requireCreated(Response response) {
        Assert.state(response.status() == CREATED, "a request was refused");
    }

    private void withOrder(String key, Runnable rest) {
        transact(() -> {
            update("order", key);
            rest.run();
        });
    }

    private void transact(Runnable body) {
        transactions.executeWithoutResult(_ -> body.run());
    }

    private void update(String name, Object... values) {
        db.update(statements.get(name).asString(), values);
    }

    /** The first column. */
    private List<String> query(String name, Object... values) {
        return db.query(statements.get(name).asString(), (row, _) -> row.getString(1), values);
    }
}
