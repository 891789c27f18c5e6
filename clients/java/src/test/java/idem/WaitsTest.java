package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.inbox.Caller;
import idem.internal.inbox.InboxName;
import idem.internal.inbox.InboxSteps;
import idem.internal.inbox.LockWaits;
import idem.internal.inbox.Progress;
import idem.internal.transactions.SharedState;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.postgresql.PGConnection;

/** A consumer's wait for another member's transaction is bounded. */
class WaitsTest extends OwnConsumerCase {
    private static final String TIMEOUT = "current_setting('lock_timeout')";

    @Test
    void aBlockedBatchNamesTheBlockerAndStaysWhole() throws SQLException {
        Inbox inbox = own.inbox("wallet", message -> write(text(message.value()), timeout())).maxAttempts(1);
        Client client = consume(inbox, 1, 10);
        try (Connection frozen = applyWithoutCommit("wallet", "b")) {
            awaitLog(() -> client.receive(FIRST, 0, "a", "b"),
                "waits for another transaction \\(pid " + frozen.unwrap(PGConnection.class).getBackendPID());
            awaitState(inbox, ConsumerStatus.State.RETRYING);
            assertEquals(Map.of(), offsets);
        }
        awaitEffects("a " + timeout(), "b " + timeout());
        assertEquals(1, count("(SELECT DISTINCT xmin::text FROM effect) AS transactions"));
        client.receive(FIRST, 2, "c");
        await(() -> Map.of(0, 3L).equals(offsets));
    }

    @ParameterizedTest
    @CsvSource({"true, 200ms", "false, 7s"})
    void onlyTheCallInConsumeIsBounded(boolean inConsume, String expected) throws Exception {
        SharedState shared = own.shared();
        try (Progress ofConsume = Progress.ofConsume(new InboxName(shared, "paid"), Caller.WITHOUT_DUTIES)) {
            LockWaits waits = (inConsume ? ofConsume : Progress.ofHandle(shared)).lockWaits();
            assertEquals(List.of(expected, "7s"), shared.transaction().run(transaction -> {
                shared.jdbc().execute("SET LOCAL lock_timeout = '7s'");
                return List.of(waits.select(transaction, TIMEOUT, (row, n) -> row.getString("answer")), timeout());
            }));
        }
    }

    @Test
    void countingAnAttemptIsBoundedToo() throws SQLException {
        try (Connection frozen = jdbc.getDataSource().getConnection();
                Progress progress = Progress.ofConsume(new InboxName(own.shared(), "paid"), Caller.WITHOUT_DUTIES)) {
            frozen.setAutoCommit(false);
            frozen.createStatement().execute("SELECT inbox_fail('paid', 't', 0, 1, 'bug', 'id'::bytea)");
            own.shared().inboxPauses().end();
            // Without a type, the message fails before its own transaction begins.
            InboxSteps steps = inbox("paid", "credit").eventType("paid").core().steps(progress);
            awaitLog(() -> assertThrows(Unhandled.class, () -> steps.applyAlone(MESSAGE)),
                "waits for another transaction");
        }
    }

    private static String timeout() {
        return jdbc.queryForObject("SELECT " + TIMEOUT, String.class);
    }

    /** The pool rolls it back when it is closed. */
    private static Connection applyWithoutCommit(String name, String id) throws SQLException {
        Connection connection = jdbc.getDataSource().getConnection();
        connection.setAutoCommit(false);
        connection.createStatement().execute("SELECT inbox_apply('%s', '%s'::bytea)".formatted(name, id));
        return connection;
    }
}
