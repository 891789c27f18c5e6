package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A worker claims through idem_claim_calls. */
class BookmarkTest extends CallCase {
    /** Its bookmark counts the searches, and a call's context shows the bookmark that was given. */
    private static final String COUNTING_CLAIM = """
        CREATE FUNCTION idem_claim_calls(operation text, namespace text, timeout interval, dedup_window interval,
            max_calls integer, given jsonb, newest boolean, wait_in_copy boolean)
        RETURNS TABLE (run boolean, principal_id text, idempotency_key text, attempt bigint, resource_id uuid,
            call_deadline timestamptz, context jsonb, bookmark jsonb, copy_reason text, other_namespace boolean,
            xid text, pid integer)
        BEGIN ATOMIC
            SELECT run, principal_id, idempotency_key, attempt, resource_id, call_deadline,
                jsonb_build_object('given', given), to_jsonb(coalesce(given::integer, 0) + 1),
                copy_reason, other_namespace, xid, pid
            FROM hidden(operation, namespace, timeout, dedup_window);
        END""";

    private String undo = "";

    @AfterEach
    void undoChanges() throws SQLException {
        own.close();
        asOwner(undo);
    }

    @Test
    void workHandsTheBookmarkBack() throws SQLException {
        List<Object> given = new CopyOnWriteArrayList<>();
        installCountingClaim();
        schedule("a", "b", "c");
        sms((attempt, left) -> given.add(((Map<?, ?>) attempt.context()).get("given"))).build().work(1).start();
        awaitRecords(3, COMPLETED);
        assertEquals(Arrays.asList(null, 1, 2), given);
    }

    @Test
    void recoverHasNoBookmark() throws SQLException {
        List<Object> given = new CopyOnWriteArrayList<>();
        installCountingClaim();
        schedule("a", "b");
        sms((attempt, left) -> given.add(((Map<?, ?>) attempt.context()).get("given"))).build().recover();
        assertEquals(Arrays.asList(null, null), given);
    }

    @Test
    void withoutTheRightToItWorkWaitsForARepair() throws SQLException {
        String right = "EXECUTE ON FUNCTION idem_claim_calls";
        change("REVOKE " + right + " FROM " + TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        schedule("a");
        ApplicationCase.awaitLog(smsThatSucceeds().build().work(1)::start, "idem_claim_calls; waiting for a repair");
        assertEquals(List.of(), sent);
        asOwner(undo);
        awaitRecords(1, COMPLETED);
    }

    @ParameterizedTest
    @ValueSource(strings = {"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"})
    void workGoesOnAfterAConflictInItsClaim(String level) {
        smsThatSucceeds().build().work(1).start();
        awaitLooks(2);      // the level can't be set after the check of the version
        var hasFailed = new AtomicBoolean();
        observer = event -> {
            if (event.contains("idem_claim_calls") && !hasFailed.getAndSet(true)) {
                own.shared().jdbc().execute("SET TRANSACTION ISOLATION LEVEL " + level);
                own.shared().jdbc().execute("DO $$ BEGIN RAISE serialization_failure; END $$");
            }
        };
        ApplicationCase.await(hasFailed::get);
        schedule("a");
        awaitRecords(1, COMPLETED);
    }

    private void installCountingClaim() throws SQLException {
        change("ALTER FUNCTION idem_claim_calls RENAME TO hidden", "ALTER FUNCTION hidden RENAME TO idem_claim_calls");
        change(COUNTING_CLAIM, "DROP FUNCTION idem_claim_calls");
    }

    private void change(String statement, String opposite) throws SQLException {
        asOwner(statement);
        undo = opposite + ";" + undo;
    }
}
