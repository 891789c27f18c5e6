package shop.checkout;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.stripe.exception.StripeException;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import idem.Idem;
import idem.Response;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.LocalDate;
import java.util.Arrays;
import java.util.Deque;
import java.util.UUID;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.Executors;
import javax.sql.DataSource;
import org.springframework.boot.json.JsonParserFactory;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** Serves the methods of a copy of the recipe in Java, as remote_shop.py describes. */
final class Driver {
    private final AnnotationConfigApplicationContext beans = new AnnotationConfigApplicationContext();
    private final Deque<SmartLifecycle> workers = new ConcurrentLinkedDeque<>();

    private Driver() {
        var database = new HikariDataSource();
        database.setJdbcUrl(System.getenv("SPRING_DATASOURCE_URL"));
        database.setMinimumIdle(0);
        database.setAutoCommit(false);      // so a statement outside a transaction would be lost
        beans.registerBean(DataSource.class, () -> database);
        beans.registerBean(Idem.class, () -> new Idem(database, new JdbcTransactionManager(database)));
        beans.getEnvironment().setActiveProfiles("restore");    // no worker starts, and only Spring Boot calls a runner
        beans.scan("shop.checkout");
        beans.refresh();
    }

    static void main() throws IOException {
        var server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", new Driver()::serve);
        server.start();
        IO.println("listening on " + server.getAddress().getPort());
    }

    private void serve(HttpExchange exchange) throws IOException {
        String request = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
        try {
            answer(exchange, 200, run(JsonParserFactory.getJsonParser().parseList(request).toArray(String[]::new)));
        } catch (StripeException error) {
            answer(exchange, 502, error.getClass().getSimpleName());
        } catch (NotPayable | NotRefundable refusal) {
            answer(exchange, 409, refusal.getMessage());
        } catch (RuntimeException error) {
            var trace = new StringWriter();
            error.printStackTrace(new PrintWriter(trace));
            answer(exchange, 500, trace.toString());
        }
    }

    private static void answer(HttpExchange exchange, int status, String text) throws IOException {
        exchange.sendResponseHeaders(status, 0);
        exchange.getResponseBody().write(text.getBytes(UTF_8));
        exchange.close();
    }

    private String run(String... words) throws StripeException {
        Checkout recipe = beans.getBean(Checkout.class);
        switch (words[0]) {
            case "checkout" -> {
                var purchase = new Checkout.Purchase(UUID.fromString(words[3]), Long.parseLong(words[4]), words[5],
                    words[6].isEmpty() ? null : words[6]);
                Response response = recipe.checkout(42, words[1], words[2].getBytes(UTF_8), purchase);
                return response.status() + " " + new String(response.body(), UTF_8);
            }
            case "client_secret" -> {
                return recipe.clientSecret(UUID.fromString(words[1])).orElse("");
            }
            case "renew" -> {
                return recipe.renew(Long.parseLong(words[1]), words[2], LocalDate.parse(words[3]),
                    Long.parseLong(words[4]), words[5], words[6], words[7]).toString();
            }
            case "in_transaction" -> {
                return runInTransaction(Arrays.copyOfRange(words, 1, words.length));
            }
            case "receive" -> recipe.receive(words[1].getBytes(UTF_8), words[2]);
            case "cancel_order" -> recipe.cancelOrder(UUID.fromString(words[1]));
            case "stop_payment" -> recipe.stopPayment(UUID.fromString(words[1]));
            case "close_abandoned" -> beans.getBean(Events.class).closeAbandoned();
            case "refund_part" -> recipe.refundPart(UUID.fromString(words[1]), words[2], Long.parseLong(words[3]));
            case "close_refund" -> recipe.closeRefund(UUID.fromString(words[1]), words[2], Long.parseLong(words[3]));
            case "close_refund_again" ->
                recipe.closeRefundAgain(UUID.fromString(words[1]), words[2], Long.parseLong(words[3]));
            case "copy_ledger" -> recipe.copyLedger(words[1]);
            case "retry_renewal" -> recipe.retryRenewal(UUID.fromString(words[1]), words[2], words[3], words[4]);
            case "reconcile_after_restore" -> beans.getBean(Restore.class).reconcileAfterRestore(words[1]);
            case "start" -> start(words[1], "ask".equals(words[2]));
            case "stop" -> workers.pop().stop();
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    /** As a method with the annotation Transactional would. */
    private String runInTransaction(String... words) throws StripeException {
        var manager = new JdbcTransactionManager(beans.getBean(DataSource.class));
        var transaction = manager.getTransaction(null);
        try {
            return run(words);
        } finally {
            manager.commit(transaction);
        }
    }

    private void start(String operation, boolean asks) {
        Payments payments = beans.getBean(Payments.class);
        Refunds refunds = beans.getBean(Refunds.class);
        SmartLifecycle worker = switch (operation) {
            case "payment" -> payments.pay().work(1, asks ? payments::ask : null);
            case "renewal" -> payments.renewal().work(1, asks ? payments::ask : null);
            case "refund" -> refunds.refund().work(1, asks ? refunds::askRefund : null);
            default -> throw new IllegalArgumentException(operation);
        };
        workers.push(worker);
        worker.start();
    }
}
