package idem;

import static idem.ApplicationCase.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.context.SmartLifecycle;

/** The order in which a worker takes calls while they fail. */
class NewestFirstTest extends CallCase {
    @Test
    void aHealthyCallPassesABacklogOfFailingOnesAndThenTheOldestIsNext() {
        schedule("bad1", "bad2", "bad3", "bad4", "bad5", "bad6", "good");
        assertEquals(List.of("bad1", "bad2", "bad3", "good", "bad4"), firstCalls(5));
    }

    @Test
    void afterASecondStreakHealthyCallsFollowEachOther() {
        schedule("bad1", "bad2", "bad3", "bad4", "bad5", "bad6", "bad7", "good1", "good2", "good3");
        assertEquals(List.of("bad1", "bad2", "bad3", "good3", "bad4", "bad5", "bad6", "good2", "good1", "bad7"),
            firstCalls(10));
    }

    @Test
    void callsThatHaveFailedBeforeArePassedToo() {
        List<String> backlog = List.of("bad1", "bad2", "bad3", "bad4");
        backlog.forEach(this::schedule);
        smsThatThrows(new NotSent()).build().recover();
        backlog.forEach(CallCase::makeDue);
        sent.clear();
        schedule("good");
        assertEquals(List.of("bad1", "bad2", "bad3", "good"), firstCalls(4));
    }

    @Test
    void aHealthyWorkerTakesTheOldest() {
        schedule("good1", "good2", "good3", "good4", "good5");
        assertEquals(List.of("good1", "good2", "good3", "good4", "good5"), firstCalls(5));
    }

    /** A call that fails is not due again during the test. */
    private List<String> firstCalls(int count) {
        SmartLifecycle worker = sms((attempt, left) -> {
            if (attempt.key().startsWith("bad")) {
                throw new NotSent();
            }
            return true;
        }).build().work(1);
        worker.start();
        await(() -> sent.size() >= count);
        worker.stop();
        return List.copyOf(sent).subList(0, count);
    }
}
