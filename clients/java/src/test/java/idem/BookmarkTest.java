package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A worker claims through idem_claim_due. */
class BookmarkTest extends CallCase {
    /** Its bookmark counts the searches. The first finds nothing, and a call's context shows the bookmark given. */
    private static final String COUNTING_CLAIM = """
        CREATE FUNCTION idem_claim_due(operation text, INOUT bookmark jsonb, OUT context jsonb,
            OUT principal_id text, OUT idempotency_key text, OUT run boolean, OUT attempt bigint, OUT resource_id uuid)
        LANGUAGE sql AS $$
            SELECT to_jsonb(coalesce(bookmark::integer, 0) + 1), jsonb_build_object('given', bookmark),
                principal_id, idempotency_key, run, attempt, resource_id
            FROM (SELECT) AS one
                LEFT JOIN idem_claim_stale(CASE WHEN bookmark IS NULL THEN 'other' ELSE operation END) ON true
        $$""";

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
        assertEquals(List.of(1, 2, 3), given);
    }

    @Test
    void recoverHasNoBookmark() throws SQLException {
        installCountingClaim();
        schedule("a");
        smsThatSucceeds().build().recover();
        assertEquals(1, records(COMPLETED));
    }

    @Test
    void withoutTheRightToItWorkWaitsForARepair() throws SQLException {
        String right = "EXECUTE ON FUNCTION idem_claim_due";
        change("REVOKE " + right + " FROM " + TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        schedule("a");
        ContainerCase.awaitLog(smsThatSucceeds().build().work(1)::start, "idem_claim_due; waiting for a repair");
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
            if (event.contains("idem_copy_reason")) {
                own.shared().jdbc().execute("SET TRANSACTION ISOLATION LEVEL " + level);
            } else if (event.contains("idem_claim_due") && !hasFailed.getAndSet(true)) {
                own.shared().jdbc().execute("DO $$ BEGIN RAISE serialization_failure; END $$");
            }
        };
        ContainerCase.await(hasFailed::get);
        schedule("a");
        awaitRecords(1, COMPLETED);
    }

    private void installCountingClaim() throws SQLException {
        change("ALTER FUNCTION idem_claim_due RENAME TO hidden", "ALTER FUNCTION hidden RENAME TO idem_claim_due");
        change(COUNTING_CLAIM, "DROP FUNCTION idem_claim_due");
    }

    private void change(String statement, String opposite) throws SQLException {
        asOwner(statement);
        undo = opposite + ";" + undo;
    }
}
