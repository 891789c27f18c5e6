package shop;

import com.google.gson.Gson;
import com.stripe.StripeClient;
import com.stripe.exception.StripeException;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import idem.Idem;
import idem.Response;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.UUID;
import java.util.concurrent.Executors;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Serves the methods of a copy of Checkout.java, as remote_shop.py describes. */
final class Driver {
    private final Checkout recipe;
    private volatile SmartLifecycle worker;

    private Driver() {
        var database = new DriverManagerDataSource(System.getenv("SPRING_DATASOURCE_URL"));
        var manager = new JdbcTransactionManager(database);
        var stripe = StripeClient.builder().setApiKey("sk_test_mock").setApiBase(System.getenv("MOCK_URL")).build();
        recipe = new Checkout(new Idem(database, manager), new JdbcTemplate(database), new TransactionTemplate(manager),
            stripe, System.getenv("STRIPE_WEBHOOK_SECRET"));
    }

    public static void main(String[] arguments) throws IOException {
        var server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", new Driver()::serve);
        server.start();
        System.out.println("listening on " + server.getAddress().getPort());
    }

    private void serve(HttpExchange exchange) throws IOException {
        String request = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
        try {
            answer(exchange, 200, run(new Gson().fromJson(request, String[].class)));
        } catch (StripeException error) {
            answer(exchange, 502, error.getClass().getSimpleName());
        } catch (RuntimeException error) {
            answer(exchange, 500, error.toString());
        }
    }

    private static void answer(HttpExchange exchange, int status, String text) throws IOException {
        exchange.sendResponseHeaders(status, 0);
        exchange.getResponseBody().write(text.getBytes(StandardCharsets.UTF_8));
        exchange.close();
    }

    private String run(String... words) throws StripeException {
        switch (words[0]) {
            case "checkout" -> {
                var purchase = new Checkout.Purchase(UUID.fromString(words[3]), Long.parseLong(words[4]), words[5]);
                Response response = recipe.checkout(42, words[1], words[2].getBytes(StandardCharsets.UTF_8), purchase);
                return response.status() + " " + new String(response.body(), StandardCharsets.UTF_8);
            }
            case "client_secret" -> {
                return recipe.clientSecret(UUID.fromString(words[1])).orElse("");
            }
            case "receive" -> recipe.receive(words[1], words[2]);
            case "cancel_order" -> recipe.cancelOrder(UUID.fromString(words[1]));
            case "close_abandoned" -> recipe.closeAbandoned();
            case "start" -> start(words[1]);
            case "stop" -> worker.stop();
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    private void start(String loop) {
        worker = switch (loop) {
            case "refund" -> recipe.refund.work(1);
            case "ask" -> recipe.pay.work(1, recipe::ask);
            case "ask_after_restore" -> recipe.pay.work(1, recipe::askAfterRestore);
            default -> recipe.pay.work(1);
        };
        worker.start();
    }
}
