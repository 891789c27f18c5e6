package idem.conformance;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import idem.BadRequest;
import idem.Idem;
import idem.Response;
import idem.Unavailable;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.Optional;
import java.util.concurrent.Executors;
import javax.sql.DataSource;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** The package's service for test/conformance. Its argument is jdbc, jpa or jpa-listener. */
@SpringBootApplication
public class Service {
    private static final int BACKLOG = 128;

    public static void main(String[] arguments) throws IOException {
        ApplicationContext spring = SpringApplication.run(Service.class);
        Stack stack = arguments[0].startsWith("jpa")
            ? new Stack.Jpa(SharedEntityManagerCreator.createSharedEntityManager(
                spring.getBean(EntityManagerFactory.class)))
            : new Stack.Jdbc(spring.getBean(JdbcTemplate.class));
        PlatformTransactionManager transactions = spring.getBean(PlatformTransactionManager.class);
        Optional<Listeners> listeners = arguments[0].endsWith("listener")
            ? Optional.of(new Listeners(spring.getBean(DataSource.class), transactions)) : Optional.empty();
        var routes = new Routes(spring.getBean(Idem.class), stack, transactions, listeners);

        int port = Integer.parseInt(System.getenv("PORT"));
        HttpServer server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), port), BACKLOG);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", exchange -> {
            JsonNode request = new ObjectMapper().readTree(exchange.getRequestBody());
            TransactionStatus outer = request.has("outer") ? transactions.getTransaction(null) : null;
            Response response = respond(routes, exchange.getRequestURI().getPath(), request);
            if (outer != null) {
                transactions.rollback(outer);
            }
            send(exchange, response);
        });
        server.start();
    }

    private static Response respond(Routes routes, String path, JsonNode request) {
        try {
            return routes.handle(path, request);
        } catch (BadRequest error) {
            return error.response();
        } catch (Unavailable error) {
            return error.response();
        } catch (Exception | LinkageError error) {
            LogFactory.getLog(Service.class).error(path + " failed", error);
            return Response.json(500, "{}");
        }
    }

    private static void send(HttpExchange exchange, Response response) throws IOException {
        try (exchange) {
            response.headers().forEach(header -> exchange.getResponseHeaders().add(header.getKey(), header.getValue()));
            exchange.sendResponseHeaders(response.status(), response.body().length);
            exchange.getResponseBody().write(response.body());
        }
    }
}
