package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.bank.Bank;
import idem.bank.Clerk;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;

/** Tests that send HTTP requests to one {@link Bank}. Each begins with one wallet, whose balance is 100. */
abstract class BankCase {
    /** A response, and the lines that the wrapper logged for its request. */
    record Exchange(HttpResponse<String> response, List<String> log) { }

    static ConfigurableApplicationContext bank;
    static JdbcTemplate jdbc;
    static List<String> logOfStart;

    @BeforeAll
    static synchronized void start() {
        if (bank == null) {
            logOfStart = logOf(() -> bank = SpringApplication.run(Bank.class, arguments()));
            jdbc = bank.getBean(JdbcTemplate.class);
            jdbc.execute("""
                CREATE TABLE wallet (id bigint PRIMARY KEY, balance int, state text);
                CREATE TABLE terms (id bigint PRIMARY KEY, version int, fee int);
                CREATE TABLE orders (order_id uuid)""");
        }
    }

    static String[] arguments() {
        return new String[] {"--spring.main.web-application-type=servlet", "--server.address=127.0.0.1",
            "--server.port=0", "--spring.jpa.open-in-view=false", "--spring.main.allow-circular-references=true",
            "--spring.datasource.url=" + TestDatabase.url(), "--spring.datasource.username=" + TestDatabase.NAME,
            "--spring.datasource.password=" + TestDatabase.PASSWORD};
    }

    @BeforeEach
    void reset() {
        jdbc.execute("""
            SELECT idem.test_reset(); DELETE FROM wallet; DELETE FROM terms; DELETE FROM orders;
            INSERT INTO wallet VALUES (1, 100, 'open'); INSERT INTO terms VALUES (1, 2, 5)""");
        bank.getBean(Clerk.class).evict();
    }

    static HttpRequest.Builder post(String path, String type, String body) {
        return post(bank, path, type, body);
    }

    static HttpRequest.Builder post(ConfigurableApplicationContext service, String path, String type, String body) {
        String port = service.getEnvironment().getProperty("local.server.port");
        return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path)).timeout(StoreCase.DEADLINE)
            .header("Content-Type", type).POST(BodyPublishers.ofString(body));
    }

    static Exchange sendWithKey(HttpRequest.Builder request) {
        var response = new AtomicReference<HttpResponse<String>>();
        List<String> log = logOf(() -> response.set(StoreCase.send(request.setHeader("Idempotency-Key", "key-1"))));
        return new Exchange(response.get(), log);
    }

    static List<String> logOf(Runnable action) {
        return DatabaseCase.logOf(action).lines().filter(line -> line.contains("@Idempotent")).toList();
    }

    /** The log has one line for each pattern, and no other. */
    static void assertLogged(List<String> patterns, List<String> log) {
        assertEquals(patterns.size(), log.size(), log::toString);
        for (String pattern : patterns) {
            assertTrue(log.stream().anyMatch(Pattern.compile(pattern).asPredicate()), pattern + " in " + log);
        }
    }
}
