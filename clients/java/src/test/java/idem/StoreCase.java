package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.store.Orders;
import idem.store.Store;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;

/** Tests that send HTTP requests to one {@link Store}. Each begins with empty tables in the {@link TestDatabase}. */
abstract class StoreCase {
    static final Duration DEADLINE = Duration.ofMinutes(3);
    static final String JSON = "application/json";

    static ConfigurableApplicationContext store;
    static Orders orders;
    static JdbcTemplate jdbc;

    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    @BeforeAll
    static synchronized void start() {
        if (store == null) {
            store = startWith();
            orders = store.getBean(Orders.class);
            jdbc = store.getBean(JdbcTemplate.class);
        }
    }

    static ConfigurableApplicationContext startWith(String... properties) {
        Stream<String> usual = Stream.of("--spring.main.web-application-type=servlet",
            "--server.address=127.0.0.1", "--server.port=0", "--spring.jpa.open-in-view=true",
            "--spring.datasource.url=" + TestDatabase.url(), "--spring.datasource.username=" + TestDatabase.NAME,
            "--spring.datasource.password=" + TestDatabase.PASSWORD);
        return SpringApplication.run(Store.class, Stream.concat(usual, Stream.of(properties)).toArray(String[]::new));
    }

    @BeforeEach
    void empty() {
        jdbc.execute("SELECT idem.test_reset(); TRUNCATE effect");
        orders.follow(response -> "done");
    }

    /** Without a user, a key or a body. */
    static HttpRequest.Builder bare(String path) {
        String port = store.getEnvironment().getProperty("local.server.port");
        return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path)).timeout(DEADLINE)
            .POST(HttpRequest.BodyPublishers.noBody());
    }

    static HttpRequest.Builder post(String path) {
        return bare(path).header("User", "asha").header("Idempotency-Key", "key-1");
    }

    static HttpRequest.Builder post(String path, String type, String body) {
        return post(path).header("Content-Type", type).POST(HttpRequest.BodyPublishers.ofString(body));
    }

    static CompletableFuture<HttpResponse<String>> begin(HttpRequest.Builder request) {
        return HTTP.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString());
    }

    static HttpResponse<String> send(HttpRequest.Builder request) {
        return begin(request).join();
    }

    static String header(HttpResponse<String> response, String name) {
        return response.headers().firstValue(name).orElse(null);
    }

    static void assertAnswer(int status, String partOfBody, HttpResponse<String> response) {
        assertEquals(status, response.statusCode(), response.body());
        assertTrue(response.body().contains(partOfBody), response.body());
    }

    static void assertReplay(HttpResponse<String> first, HttpResponse<String> retry) {
        assertNull(header(first, "Idempotent-Replayed"));
        assertEquals("true", header(retry, "Idempotent-Replayed"), retry.body());
        assertEquals(first.statusCode(), retry.statusCode());
        assertEquals(first.body(), retry.body());
        for (String name : List.of("Content-Type", "Location")) {
            assertEquals(first.headers().allValues(name), retry.headers().allValues(name));
        }
    }

    static void assertStored(int rows, int keys) {
        assertEquals(rows, jdbc.queryForObject("SELECT count(*) FROM effect", Integer.class), "rows");
        assertEquals(keys, jdbc.queryForObject("SELECT count(*) FROM idem.idempotency", Integer.class), "keys");
    }
}
