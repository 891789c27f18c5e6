package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.internal.transactions.VersionCheck;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Each loop does nothing while idem's SQL is too old for the package, and goes on after the update. */
class OldSqlTest extends OwnConsumerCase {
    private static final String REFUSAL = "this database has idem 0.13.0, but the package needs 0.17.0 or later: "
        + "update idem's SQL first, as in docs/upgrading.md";
    /** As text, it would come before the oldest version that will do. */
    private static final String NEWER = "0.100.0";

    private final List<Exception> errors = new CopyOnWriteArrayList<>();
    private final List<String> sent = new CopyOnWriteArrayList<>();
    private final Inbox inbox = inbox("wallet", "credit").eventType("a");
    private final Call<Object, Object> sms = smsWith((attempt, left) -> sent.add(attempt.key()));

    @BeforeEach
    void hideTheRealVersion() throws SQLException {
        own.onError(errors::add);
        CallCase.asOwner("ALTER FUNCTION idem.plain_version RENAME TO real_version");
        pretend("0.13.0");
    }

    @AfterEach
    void restoreIt() throws SQLException {
        CallCase.asOwner("DROP FUNCTION IF EXISTS idem.plain_version;"
            + "ALTER FUNCTION idem.real_version RENAME TO plain_version");
    }

    @Test
    void workClaimsNothing() throws Exception {
        schedule("a");
        String before = records();
        awaitLog(sms.work(1)::start, REFUSAL + "; waiting for a repair");
        await(() -> !errors.isEmpty());
        assertEquals(REFUSAL, assertInstanceOf(Misuse.class, errors.get(0)).getMessage());
        assertEquals(List.of(before, List.of()), List.of(records(), sent));

        pretend(NEWER);
        CallCase.awaitRecords(1, CallCase.COMPLETED);
    }

    @Test
    void norDoesItAskAboutAnUnknownOutcome() throws Exception {
        pretend(NEWER);
        schedule("a");
        smsWith((attempt, left) -> null).recover();
        CallCase.makeDue("a");
        pretend("0.13.0");
        sms.work(1, attempt -> sent.add("question")).start();
        await(() -> errors.stream().filter(Misuse.class::isInstance).count() == 2 || !sent.isEmpty());
        assertEquals(List.of(), sent);
        assertEquals(1, CallCase.records("state = 'UNKNOWN'"));
    }

    @Test
    void workAsksOnlyAtItsStart() throws Exception {
        pretend(NEWER);
        schedule("a");
        sms.work(1).start();
        CallCase.awaitRecords(1, CallCase.COMPLETED);
        pretend("0.13.0");
        schedule("b");
        CallCase.awaitRecords(2, CallCase.COMPLETED);
    }

    @ParameterizedTest
    @ValueSource(strings = {VersionCheck.OLDEST_SQL, NEWER})
    void recoverClaimsNothing(String update) throws Exception {
        schedule("a");
        String before = records();
        assertEquals(REFUSAL, assertThrows(Misuse.class, sms::recover).getMessage());
        assertEquals(List.of(before, List.of()), List.of(records(), sent));

        pretend(update);
        sms.recover();
        assertEquals(List.of("a"), sent);
    }

    @Test
    void handleRequeuedTakesNothing() throws SQLException {
        requeue("wallet", "paid", 0, "a");
        Throwable cause = assertThrows(Unhandled.class, inbox::handleRequeued).getCause();
        assertEquals(REFUSAL, assertInstanceOf(Misuse.class, cause).getMessage());
        assertEquals(List.of(1, 0), List.of(letters("requeued"), count("effect")));

        pretend(NEWER);
        inbox.handleRequeued();
        awaitEffects("credit a");
    }

    /** A message without a type would become a dead letter before its transaction begins. */
    @ParameterizedTest
    @ValueSource(ints = {1, 10})
    void aConsumerAppliesAndCommitsNothing(int batchSize) throws SQLException {
        Client client = consume(inbox, 1, batchSize);
        awaitLog(() -> {
            client.receive(List.of(new ConsumerRecord<>("paid", 0, 0, null, BODY)));
            client.receive(SECOND, 0, "a");
        }, "(?s)(" + REFUSAL + "; waiting for a repair.*){2}");
        assertEquals(0, count("effect") + count("idem.inbox") + count("idem.dead_letter"));
        assertEquals(List.of(0, Map.of()), List.of(client.polls.get(), offsets));
        awaitState(inbox, ConsumerStatus.State.RETRYING);

        pretend(NEWER);
        await(() -> Map.of(0, 1L, 1, 1L).equals(offsets));
        awaitEffects("credit a");
        assertEquals(1, letters("dead"));
    }

    @Test
    void norDoesItTakeALetter() throws SQLException {
        requeue("wallet", "paid", 0, "a");
        awaitLog(() -> consume(inbox, 1, 1), REFUSAL);
        assertEquals(List.of(1, 0), List.of(letters("requeued"), count("effect")));

        pretend(NEWER);
        awaitEffects("credit a");
    }

    @Test
    void aRequestDoesNotCheck() {
        assertEquals(201, own.once("order", "shop", "a", BODY, id -> CREATED).status());
    }

    /** A loop waits in a database without idem, into which an old backup may then be restored. */
    @Test
    void findingNoVersionIsNoPass() throws Exception {
        var version = new VersionCheck();
        CallCase.asOwner("DROP FUNCTION idem.plain_version");
        require(version);
        pretend("0.13.0");
        assertThrows(Misuse.class, () -> require(version));
    }

    private void require(VersionCheck version) throws Exception {
        own.shared().transaction().run(transaction -> {
            version.require(transaction);
            return null;
        });
    }

    private Call<Object, Object> smsWith(Call.Send<Object, Object> send) {
        return own.call("sms", Object.class).namespace(null).timeout(Duration.ofMinutes(1)).send(send).build();
    }

    private void schedule(String key) throws Exception {
        own.shared().transaction().run(transaction -> sms.schedule("shop", key, null));
    }

    private static String records() {
        return jdbc.queryForObject("SELECT string_agg(one::text, ' ') FROM idem.idempotency AS one", String.class);
    }

    private static void pretend(String version) throws SQLException {
        CallCase.asOwner("CREATE OR REPLACE FUNCTION idem.plain_version() RETURNS text LANGUAGE sql "
            + "AS $$ SELECT '" + version + "' $$");
    }
}
