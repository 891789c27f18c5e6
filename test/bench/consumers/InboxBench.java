import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import idem.Idem;
import idem.Inbox;
import idem.Message;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Usage: InboxBench handwritten|one|batch SECONDS. Prints messages a second. */
final class InboxBench {
    private static final int BATCH = 100;
    private static final int CUSTOMERS = 1000;
    private static final int WARM_UP_SECONDS = 4;
    private static final String REMEMBER = "INSERT INTO handwritten_inbox VALUES (?, ?::uuid) ON CONFLICT DO NOTHING";

    private InboxBench() { }

    public static void main(String[] arguments) {
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/postgres?user=postgres");
            var db = new JdbcTemplate(pool);
            var manager = new JdbcTransactionManager(pool);
            var transactions = new TransactionTemplate(manager);
            Consumer<Message> effect = message -> db.update(
                "UPDATE wallet SET balance = balance + 1 WHERE customer = ?", message.offset() % CUSTOMERS);
            Consumer<List<Message>> way;
            if ("handwritten".equals(arguments[0])) {
                way = messages -> messages.forEach(message -> transactions.executeWithoutResult(status -> {
                    if (db.update(REMEMBER, "wallet", new String(message.eventId(), UTF_8)) > 0) {
                        effect.accept(message);
                    }
                }));
            } else {
                Inbox inbox = new Idem(pool, manager).inbox("wallet", effect::accept);
                way = "one".equals(arguments[0]) ? messages -> messages.forEach(inbox::handle) : inbox::handleBatch;
            }
            rate(way, WARM_UP_SECONDS);
            System.out.println(rate(way, Integer.parseInt(arguments[1])));
        }
    }

    private static double rate(Consumer<List<Message>> way, int seconds) {
        long start = System.nanoTime();
        int count = 0;
        while (System.nanoTime() - start < Duration.ofSeconds(seconds).toNanos()) {
            way.accept(IntStream.range(count, count + BATCH).mapToObj(offset -> new Message("t", 0, offset,
                UUID.randomUUID().toString().getBytes(UTF_8), null, new byte[0], List.of())).toList());
            count += BATCH;
        }
        return (double) count * Duration.ofSeconds(1).toNanos() / (System.nanoTime() - start);
    }
}
