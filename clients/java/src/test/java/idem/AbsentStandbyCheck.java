package idem;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * Needs a server with synchronous_commit = local, whose synchronous standby is absent. So its name keeps it out of
 * "mvn test", and test/t/packages/java_package.pl asks for it.
 */
class AbsentStandbyCheck extends DatabaseCase {
    private static final String CANCEL =
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = current_user";

    @ParameterizedTest
    @ValueSource(strings = {"DELAYED_ACQUISITION_AND_HOLD", "DELAYED_ACQUISITION_AND_RELEASE_AFTER_TRANSACTION"})
    void aCancelledWaitIsNoSuccess(String mode) {
        try (ScheduledExecutorService operator = Executors.newSingleThreadScheduledExecutor();
                var unit = new PersistenceUnit(jdbc.getDataSource(), mode)) {
            operator.scheduleWithFixedDelay(() -> jdbc.execute(CANCEL), 0, 50, TimeUnit.MILLISECONDS);
            var error = assertThrows(Unavailable.class, () -> unit.idem.once("order", 1, "k", BODY, id -> {
                jdbc.execute("SET LOCAL synchronous_commit = on");
                return CREATED;
            }));
            assertTrue(error.getMessage().contains("standby"), error.getMessage());
        }
    }
}
