package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.conformance.Service;
import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.function.Executable;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests on one Spring application. Each begins with empty tables in the {@link TestDatabase}. */
abstract class DatabaseCase {
    static final byte[] BODY = "{}".getBytes(UTF_8);
    static final Message MESSAGE = new Message("t", 0, 1, "id".getBytes(UTF_8), null, BODY, List.of());
    static final Response CREATED = Response.json(201, "{}");

    static ConfigurableApplicationContext spring;
    static Idem idem;
    static JdbcTemplate jdbc;

    @BeforeAll
    static synchronized void start() {
        if (spring == null) {
            spring = SpringApplication.run(Service.class, "--spring.datasource.url=" + TestDatabase.url(),
                "--spring.datasource.username=" + TestDatabase.NAME,
                "--spring.datasource.password=" + TestDatabase.PASSWORD);
            idem = spring.getBean(Idem.class);
            jdbc = spring.getBean(JdbcTemplate.class);
        }
    }

    @BeforeEach
    void empty() {
        jdbc.execute("SELECT idem.test_reset(); TRUNCATE effect");
    }

    static TransactionTemplate transactions(int propagation) {
        var template = new TransactionTemplate(spring.getBean(PlatformTransactionManager.class));
        template.setPropagationBehavior(propagation);
        return template;
    }

    static int count(String table) {
        return jdbc.queryForObject("SELECT count(*) FROM " + table, Integer.class);
    }

    /** For a callback that looks at what is committed. Its own thread would be refused a second connection. */
    static <T> T fromOutside(Supplier<T> query) {
        return CompletableFuture.supplyAsync(query).join();
    }

    static String logOf(Runnable action) {
        return logOf(new ByteArrayOutputStream(), action);
    }

    static String logOf(ByteArrayOutputStream bytes, Runnable action) {
        PrintStream before = System.out;
        try (var log = new PrintStream(bytes, true, UTF_8)) {
            System.setOut(log);
            action.run();
        } finally {
            System.setOut(before);
        }
        return bytes.toString(UTF_8);
    }

    static void assertRefused(String advice, Executable action) {
        String message = assertThrows(IllegalStateException.class, action).getMessage();
        assertTrue(message.contains(advice), message);
    }
}
