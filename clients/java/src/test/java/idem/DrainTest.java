package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.ConsumerStatus.State;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** A requeue ends in an InboxConsumer, whatever else arrives or is blocked. */
class DrainTest extends OwnConsumerCase {
    private final List<String> applied = new CopyOnWriteArrayList<>();
    private final AtomicInteger triesOfA2 = new AtomicInteger();
    private final CompletableFuture<Void> drainGoesOn = new CompletableFuture<>();
    private volatile Inbox.Effect beforeEffect = message -> { };
    private final Inbox inbox = own.inbox("wallet", this::apply).eventType("paid");

    @ParameterizedTest
    @ValueSource(ints = {1, 100})
    void theLettersOfABusyKeyDoNotGrowWhileTheyAreApplied(int batchSize) {
        makeLetters(ofKeyA(0, 10));
        Client client = consume(inbox, 1, batchSize);
        var lettersAtTheLast = new AtomicInteger();     // a batch that meets its commit may still be held
        beforeEffect = message -> {
            int offset = (int) message.offset();
            if (offset >= 1 && offset < 10) {       // each held letter brings two new messages
                client.receive(ofKeyA(8 + 2 * offset, 10 + 2 * offset));
                int polls = client.polls.get();
                await(() -> client.polls.get() > polls + 2);
                lettersAtTheLast.set(count("idem.dead_letter"));
            }
        };
        requeueAll();
        await(() -> Map.of(0, 28L).equals(offsets) && count("effect") == 28);
        assertEquals(10, lettersAtTheLast.get());
        assertEquals(IntStream.range(0, 28).mapToObj(n -> "a" + n).toList(), applied);
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 100})
    void theWaitIsNoFailureAndHoldsUpOnlyItsPartition(int batchSize) throws SQLException {
        Client client = consume(inbox.eventId(this::countTries), 2, batchSize);
        startDrainThatHangs();
        // So that the drain counts as going on, however slow the machine is.
        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.inbox_attempt SET retry_at = now() + interval '1 h'");
        var errors = new AtomicInteger();
        own.shared().onError(error -> errors.incrementAndGet());
        String log = infoLogOf(() -> {
            client.receive(List.of(keyed(FIRST, "a2", "paid"), keyed(FIRST, "b3", "paid")));
            client.receive(List.of(keyed(SECOND, "c0", "paid")));
            await(() -> triesOfA2.get() > 2 && offsets.containsKey(1) || offsets.containsKey(0));
            assertEquals(Map.of(1, 1L), offsets);
            assertEquals(State.RETRYING, inbox.status().state());
        });
        assertEquals(List.of("a0", "c0"), applied);
        assertEquals(2, count("idem.dead_letter"));
        drainGoesOn.complete(null);
        await(() -> Map.of(0, 4L, 1, 1L).equals(offsets) && count("effect") == 5);
        assertEquals(List.of("a0", "a1", "a2"), applied.stream().filter(id -> id.startsWith("a")).toList());
        assertEquals(0, errors.get());
        List<String> lines = log.lines().filter(line -> line.contains("'a2'")).toList();
        assertEquals(1, lines.size(), log);
        assertTrue(lines.get(0).matches(".*INFO.*its partition waits.*"), log);
        awaitState(inbox, State.WORKING);
    }

    @Test
    void handleHoldsAMessageDuringADrain() {
        consume(inbox, 1, 1);
        startDrainThatHangs();
        var outcomes = CompletableFuture.supplyAsync(() -> inbox.handleBatch(messages(ofKeyA(2, 3))));
        await(() -> count("pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%inbox_hold%'") == 1);
        drainGoesOn.complete(null);
        assertEquals(List.of(Inbox.Outcome.DEAD), outcomes.join());
    }

    @Test
    void aLetterThatNobodyTakesDoesNotStopItsPartition() throws SQLException {
        makeLetters(List.of(keyed(FIRST, "a0", "paid"), keyed(FIRST, "a1", "refunded")));
        Client client = consume(inbox, 1, 1);
        awaitLog(OwnConsumerCase::requeueAll, "'a1' from paid/0/1 stays requeued");
        client.receive(List.of(keyed(FIRST, "a2", "paid"), keyed(FIRST, "b3", "paid")));
        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.inbox_attempt SET retry_at = retry_at - interval '9 s'");
        await(() -> Map.of(0, 4L).equals(offsets));
        assertEquals(List.of("a0", "b3"), applied);
        assertEquals(1, count("idem.dead_letter WHERE message_id = 'a2' AND held"));
    }

    @Test
    void partitionsTakeTurns() {
        makeLetters(ofKeyA(0, 3));
        makeLetters(IntStream.range(0, 3).mapToObj(n -> keyed(SECOND, "b" + n, "paid")).toList());
        requeueAll();
        consume(inbox, 1, 1);
        await(() -> letters("applied") == 6);
        assertEquals(List.of("a0", "b0", "a1", "b1", "a2", "b2"), applied);
    }

    /** The first meets its own lock_timeout in the effect, and the second idem's bound for the id. */
    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', value = {
        "SELECT pg_advisory_xact_lock(1)     | 55P03",
        "SELECT inbox_apply('wallet', 'a0')  | waits for another transaction \\(pid \\d+\\)"})
    void aBlockedLetterHoldsUpOnlyItsKey(String blocker, String reason) throws SQLException {
        makeLetters(ofKeyA(0, 2));
        makeLetters(IntStream.range(2, 21).mapToObj(n -> keyed(n % 2 == 0 ? FIRST : SECOND,
            Character.toString('a' + n) + n, "paid")).toList());
        beforeEffect = message -> {
            if (message.offset() == 0) {
                jdbc.execute("SET LOCAL lock_timeout = '50ms'; SELECT pg_advisory_xact_lock(1)");
            }
        };
        requeueAll();
        try (Connection other = jdbc.getDataSource().getConnection(); Statement statement = other.createStatement()) {
            other.setAutoCommit(false);
            statement.execute(blocker);
            awaitLog(() -> consume(inbox, 1, 1), "requeued event 'a0' from paid/0/0: " + reason + "; trying again");
            await(() -> letters("applied") == 19);
            ConsumerStatus blocked = awaitState(inbox, State.RETRYING);
            awaitLog(() -> { }, "requeued event 'a0'");
            assertEquals(blocked, inbox.status());
            assertEquals(0, count("effect WHERE ref LIKE 'a%'"));
            other.rollback();
        }
        awaitState(inbox, State.WORKING);
        assertEquals(List.of("a0", "a1"), applied.subList(19, 21));
    }

    /** Taking a letter releases the next one of its key, so a lock on that one blocks before the letter is known. */
    @Test
    void aBlockedTakeShowsInTheStatus() throws SQLException {
        makeLetters(ofKeyA(0, 2));
        requeueAll();
        var impatient = new DriverManagerDataSource(TestDatabase.url() + "?options=-c%20lock_timeout=50ms",
            TestDatabase.NAME, TestDatabase.PASSWORD);
        try (Idem database = new Idem(impatient, new JdbcTransactionManager(impatient));
                Connection other = jdbc.getDataSource().getConnection();
                Statement statement = other.createStatement()) {
            other.setAutoCommit(false);
            statement.execute("SELECT inbox_discard('wallet', 'a1', reason => 'test')");
            Inbox blocked = database.inbox("wallet", message -> { });
            consume(blocked, 1, 1);
            awaitState(blocked, State.RETRYING);
            other.rollback();
            awaitState(blocked, State.WORKING);
            assertEquals(2, letters("applied"));
        }
    }

    @Test
    void heldMessagesAreLoggedOnceUntilTheirKeyIsAppliedFromKafkaAgain() {
        Client client = consume(inbox, 1, 5);
        String log = logOf(() -> {
            makeLetters(ofKeyA(0, 3));
            makeLetters(List.of(keyed(SECOND, "b0", "paid"), keyed(SECOND, "b1", "paid")));
            client.receive(ofKeyA(3, 10));
            await(() -> Map.of(0, 10L).equals(offsets));
            requeueAll();
            await(() -> letters("applied") == 12);
            makeLetters(ofKeyA(10, 12));
            requeueAll();
            await(() -> letters("applied") == 14);
            inbox.handleBatch(messages(ofKeyA(12, 13)));
            makeLetters(ofKeyA(13, 16));
        });
        assertEquals(List.of("a1", "b1", "a14"),
            log.lines().filter(line -> line.contains("held behind")).map(line -> line.split("'")[1]).toList());
    }

    private void apply(Message message) throws Exception {
        beforeEffect.apply(message);
        write("credit", text(message.eventId()));
        applied.add(text(message.eventId()));
    }

    private Object countTries(Message message) {
        if ("a2".equals(text(message.eventId()))) {
            triesOfA2.incrementAndGet();
        }
        return message.eventId();
    }

    /** The first of each key becomes a dead letter, and the others are held. */
    private void makeLetters(List<ConsumerRecord<byte[], byte[]>> records) {
        Inbox broken = own.inbox("wallet", message -> write("credit", "invalid")).maxAttempts(1);
        messages(records).forEach(broken::handle);
    }

    /** Returns when a0 is applied, and the effect of the held letter a1 waits for {@link #drainGoesOn}. */
    private void startDrainThatHangs() {
        var hasBegun = new CompletableFuture<Void>();
        beforeEffect = message -> {
            if ("a1".equals(text(message.eventId()))) {
                hasBegun.complete(null);
                await(drainGoesOn::isDone);
            }
        };
        makeLetters(ofKeyA(0, 2));
        requeueAll();
        await(hasBegun::isDone);
    }

    private static List<ConsumerRecord<byte[], byte[]>> ofKeyA(int first, int end) {
        return IntStream.range(first, end).mapToObj(n -> keyed(FIRST, "a" + n, "paid")).toList();
    }

    private static List<Message> messages(List<ConsumerRecord<byte[], byte[]>> records) {
        return records.stream().map(Message::from).toList();
    }

    private static String infoLogOf(Runnable action) {
        LoggingSystem logging = spring.getBean(LoggingSystem.class);
        logging.setLogLevel("idem", LogLevel.INFO);
        try {
            return logOf(action);
        } finally {
            logging.setLogLevel("idem", null);
        }
    }
}
