package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.inbox.Caller;
import idem.internal.inbox.InboxSteps;
import idem.internal.inbox.InboxName;
import idem.internal.inbox.LockWaits;
import idem.internal.inbox.Progress;
import idem.internal.transactions.SharedState;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.PGConnection;
import org.springframework.kafka.listener.ConsumerAwareRebalanceListener;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/** A record that waits keeps its thread in the group, and no record is skipped for that. */
class WaitsTest extends ContainerCase {
    private static final String TIMEOUT = "current_setting('lock_timeout')";

    @Test
    void aBlockedBatchNamesTheBlockerAndStaysWhole() throws SQLException {
        Inbox inbox = own.inbox("refunded", message -> write(text(message.value()), timeout())).maxAttempts(1);
        startWith(new Refunded(inbox));
        Member member = member("refunded");
        try (Connection frozen = applyWithoutCommit("refunded", "b")) {
            awaitLog(() -> member.receive(List.of(event("refunded", 0, "a"), event("refunded", 1, "b"))),
                "waits for another transaction \\(pid " + frozen.unwrap(PGConnection.class).getBackendPID());
            assertEquals(ConsumerStatus.State.RETRYING, inbox.status().state());
            assertTrue(member.hasPolledPaused);
            assertEquals(0, member.committedOffset);
        }
        awaitEffects("a " + timeout(), "b " + timeout());
        assertEquals(1, count("(SELECT DISTINCT xmin::text FROM effect) AS transactions"));
        member.receive(List.of(event("refunded", 2, "c")));
        await(() -> member.committedOffset == 3);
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

    @Test
    void theRecordsOfAPartitionThatIsAddedDuringAWaitAreFetchedAgain() {
        var rebalanced = new AtomicBoolean();
        var added = new TopicPartition("added", 0);
        startWith(new Paid(own.inbox("paid", message -> contendUnless(rebalanced.get()))));
        Member member = member("paid");
        member.receive(List.of(event("paid", 0, "p")));
        member.schedulePollTask(() -> {
            member.subscribe(List.of("paid", "added"));
            member.updateBeginningOffsets(Map.of(added, 0L));
            member.rebalance(List.of(new TopicPartition("paid", 0), added));
            member.addRecord(event("added", 0, "a"));
            rebalanced.set(true);
        });
        await(() -> member.committedOffset == 1);
        assertEquals(0, member.position(added));
    }

    /** The client still lists partition 1, which goes before the wait, 3, which goes during it, and 5, which visits. */
    @Test
    void anAssignmentThatIsOutOfDateLosesNoRecordAndLeavesNothingPaused() {
        errorHandler = new DefaultErrorHandler(new FixedBackOff(0, 0));
        var rebalanced = new AtomicBoolean();
        startWith(new Paid(own.inbox("paid", message -> {
            jdbc.execute(rebalanced.get() ? "SELECT" : "SELECT FROM missing_table");
            write("credit", text(message.value()));
        })));
        Member member = member("paid");
        partitions(2, 3, 4, 5, 6).forEach(partition -> member.updateBeginningOffsets(Map.of(partition, 0L)));
        member.schedulePollTask(() -> {
            member.rebalance(partitions(0, 2, 3, 4));
            member.stillListed = Set.copyOf(partitions(1, 3, 5));
            member.addRecord(eventIn(0));
        });
        member.schedulePollTask(() -> {
            member.rebalance(partitions(0, 2, 4, 5, 6));
            List.of(eventIn(5), eventIn(6)).forEach(member::addRecord);
            member.afterPoll.add(() -> member.rebalance(partitions(0, 2, 4, 6)));
            rebalanced.set(true);
        });
        await(() -> member.committedOffset == 1);
        awaitEffects("credit 0");
        member.receive(List.of(eventIn(2), eventIn(4), eventIn(6)));
        awaitEffects("credit 0", "credit 2", "credit 4", "credit 6");
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void itDoesNotPollIfThatMightCommit(boolean autoCommit) {
        if (autoCommit) {
            settings.put("enable.auto.commit", true);
        } else {
            factory.getContainerProperties().setConsumerRebalanceListener(new ConsumerAwareRebalanceListener() { });
        }
        var tries = new AtomicInteger();
        startWith(new Paid(own.inbox("paid", message -> contendUnless(tries.incrementAndGet() > 1))));
        member("paid").receive(List.of(event("paid", 0, "p")));
        await(() -> count("idem.inbox") == 1);
        assertFalse(member("paid").hasPolledPaused);
    }

    private static List<TopicPartition> partitions(int... numbers) {
        return Arrays.stream(numbers).mapToObj(number -> new TopicPartition("paid", number)).toList();
    }

    /** The first of that partition, whose number is its id and its value. */
    private static ConsumerRecord<Object, Object> eventIn(int partition) {
        byte[] value = Integer.toString(partition).getBytes(UTF_8);
        var record = new ConsumerRecord<Object, Object>("paid", partition, 0, null, value);
        record.headers().add("ce_id", value);
        return record;
    }

    private static void contendUnless(boolean isFree) {
        if (!isFree) {
            jdbc.execute("DO 'BEGIN RAISE lock_not_available; END'");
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
