package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.internal.requests.Owner;
import idem.internal.requests.Questions;
import idem.internal.requests.UnknownRecord;
import idem.internal.requests.WorkLoop;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.SmartLifecycle;

/** What ask learns about an UNKNOWN record, and how often a worker asks. */
class QuestionsTest extends CallCase {
    private static final Instant SINCE = Instant.parse("2020-02-03T04:05:06.789012Z");

    private final List<Optional<Instant>> seen = new CopyOnWriteArrayList<>();
    private int minute;
    private final Questions questions = new Questions(() -> Duration.ofMinutes(minute).toNanos());

    @ParameterizedTest
    @ValueSource(strings = {"work", "reconcile"})
    void askAndThenRespondAndSettleLearnSinceWhenTheOutcomeIsUnknown(String way) throws SQLException {
        leaveUnknown("a");
        asOwner("UPDATE idem.idempotency SET unknown_at = '" + SINCE + "'");
        if ("work".equals(way)) {
            smsThatLooks().work(1, this::look).start();
        } else {
            smsThatLooks().reconcile(this::look);
        }
        awaitRecords(1, COMPLETED);
        assertEquals(Collections.nCopies(3, Optional.of(SINCE)), seen);
    }

    @Test
    void otherAttemptsHaveNoSuchTimeEvenAfterAFailure() {
        schedule("a");
        smsThatThrows(new NotSent()).build().recover();
        makeDue("a");
        smsThatLooks().recover();
        assertEquals(Collections.nCopies(3, Optional.empty()), seen);
    }

    @Test
    void aWorkerAsksAboutAYoungRecordAgainBeforeAnOldOneWhileReconcileAsksAboutAll() throws SQLException {
        leaveUnknown("old", "young");
        asOwner("UPDATE idem.idempotency SET unknown_at = '" + SINCE + "' WHERE idempotency_key = 'old'");
        List<String> asked = new CopyOnWriteArrayList<>();
        Call.Ask<Object, Object> ask = attempt -> {
            asked.add(attempt.key());
            return null;
        };
        SmartLifecycle worker = workerWith(new WorkLoop.Waits(Duration.ofMillis(20), HOUR), null, ask);
        worker.start();
        await(() -> asked.size() >= 4);
        worker.stop();
        assertEquals(List.of("old", "young", "young", "young"), asked.subList(0, 4));

        asked.clear();
        Call<Object, Object> call = smsThatSucceeds().build();
        call.reconcile(ask);
        call.reconcile(ask);
        assertEquals(List.of("old", "young", "old", "young"), asked);
    }

    @ParameterizedTest
    @ValueSource(ints = {4, 40, 236, 240, 244, 100_000})
    void thePauseIsAQuarterOfTheAgeAndAtMostAnHour(int age) {
        int pause = Math.min(age / 4, 60);
        questions.noteQuestion(1);
        minute = pause - 1;
        assertEquals(List.of(), questions.dueAmong(listWithAge(age)));
        minute = pause;
        assertEquals(listWithAge(age), questions.dueAmong(listWithAge(age)));

        questions.noteQuestion(1);
        assertEquals(List.of(), questions.dueAmong(listWithAge(age)), "each question begins a new pause");
    }

    @Test
    void theFirstQuestionIsDueAtOnce() {
        assertEquals(listWithAge(60), questions.dueAmong(listWithAge(60)));
    }

    @Test
    void aRecordThatIsNoLongerListedIsForgotten() {
        questions.noteQuestion(1);
        assertEquals(List.of(), questions.dueAmong(listWithAge(60)));
        questions.dueAmong(List.of());
        assertEquals(listWithAge(60), questions.dueAmong(listWithAge(60)));
    }

    private static List<UnknownRecord> listWithAge(int minutes) {
        return List.of(new UnknownRecord(new Owner("shop", "a", 1, null, null), Duration.ofMinutes(minutes)));
    }

    private Call<Object, Object> smsThatLooks() {
        return sms((attempt, left) -> look(attempt))
            .respond((attempt, result) -> {
                look(attempt);
                return CREATED;
            })
            .settle((attempt, result) -> look(attempt))
            .build();
    }

    private boolean look(Attempt<Object> attempt) {
        return seen.add(attempt.unknownSince());
    }
}
