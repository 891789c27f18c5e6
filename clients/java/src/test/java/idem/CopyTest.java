package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.ConsumerStatus.State;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** In a copy of the database, a consumer takes no events from the original's group. */
class CopyTest extends OwnConsumerCase {
    private static final String WARNING = "wallet reads no events: this database is a copy (restored copy)";

    private final AtomicInteger connections = new AtomicInteger();
    private final DelegatingDataSource counting = new DelegatingDataSource(jdbc.getDataSource()) {
        @Override
        public Connection getConnection() throws SQLException {
            connections.incrementAndGet();
            return super.getConnection();
        }
    };
    private final Idem copy = new Idem(counting, new JdbcTransactionManager(counting));
    private final Inbox inbox = copy.inbox("wallet", message -> { });

    @BeforeEach
    void makeItACopy() throws SQLException {
        CallCase.asOwner("UPDATE idem.paused SET reason = 'restored copy'");
    }

    @AfterEach
    void markItForTestsAgain() throws SQLException {
        copy.close();
        CallCase.asOwner("DELETE FROM idem.paused; INSERT INTO idem.paused (reason) VALUES ('tests')");
    }

    @Test
    void aConsumerJoinsAndTakesLettersOnlyAfterTheResume() {
        requeue("wallet", "paid", 0, "letter");
        assertWaitsAndWarnsOnce(() -> consume(inbox, 1, 1).receive(FIRST, 0, "a"));
        assertEquals(List.of(Set.of(), 0), List.of(clients.get(0).subscription(), clients.get(0).polls.get()));

        resume();
        await(() -> Map.of(0, 1L).equals(offsets) && letters("applied") == 1);
        assertEquals(2, count("idem.inbox"));
        awaitState(inbox, State.WORKING);
    }

    @Test
    void aConsumerCanBeStoppedMeanwhile() {
        Client client = consume(inbox, 1, 1);
        awaitState(inbox, State.WAITING_IN_COPY);
        loops.get(0).stop().join();
        assertEquals(List.of(true, 0), List.of(client.closed(), client.polls.get()));
        assertEquals(State.STOPPED, inbox.status().state());
    }

    @Test
    void alsoWhileItWaitsForAConnection() throws SQLException {
        List<Connection> all = new ArrayList<>();
        try {
            while (all.size() < 4) {
                all.add(jdbc.getDataSource().getConnection());
            }
            Client client = consume(inbox, 1, 1);
            awaitState(inbox, State.WAITING_FOR_DATABASE);
            loops.get(0).stop().join();
            assertEquals(0, client.polls.get());
        } finally {
            for (Connection connection : all) {
                connection.close();
            }
        }
    }

    @Test
    void handleAndHandleRequeuedDoNotAsk() {
        requeue("wallet", "paid", 0, "letter");
        inbox.handle(MESSAGE);
        inbox.handleRequeued();
        assertEquals(2, count("idem.inbox"));
    }

    private void assertWaitsAndWarnsOnce(Runnable start) {
        String log = logOf(() -> {
            start.run();
            awaitState(inbox, State.WAITING_IN_COPY);
            int looks = connections.get();
            await(() -> connections.get() >= looks + 2);
        });
        assertEquals(1, log.lines().filter(line -> line.contains(WARNING)).count(), log);
        assertTrue(log.contains("idem_resume()"), log);
        assertEquals(0, count("idem.inbox"));
    }

    private static void resume() {
        jdbc.execute("SELECT idem_resume()");
    }
}
