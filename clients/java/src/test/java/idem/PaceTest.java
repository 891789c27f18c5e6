package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.requests.Pace;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class PaceTest {
    private long seconds = -100;    // System.nanoTime may be negative
    private final Pace pace = new Pace("sms", () -> Duration.ofSeconds(seconds).toNanos());

    @Test
    void thePauseDoublesUpToThirtySecondsAndAnAnswerEndsIt() {
        assertEquals(List.of(0, 0, 0, 1, 2, 4, 8, 16, 30, 30), waitsOfFailures(10));
        pace.noteAnswer();
        assertEquals(List.of(0, 0, 0, 1), waitsOfFailures(4));
    }

    @Test
    void aTurnThatIsGivenBackAllowsOneTry() {
        waitsOfFailures(10);
        pace.giveTurnBack();
        assertEquals(List.of(0, 30), waitsOfFailures(2));
    }

    @Test
    void aFaultOfTheDeploymentGivesTheLongestPauseAtOnce() {
        pace.noteFaultOfDeployment();
        assertEquals(List.of(30, 30, 30, 30), waitsOfFailures(4));
    }

    @Test
    void itTakesTheNewestFromTheThirdFailureInARowUntilAnAnswer() {
        waitsOfFailures(2);
        pace.noteAnswer();
        waitsOfFailures(2);
        assertFalse(pace.takesNewest());
        waitsOfFailures(1);
        assertTrue(pace.takesNewest());
        pace.noteNothingDue();
        assertTrue(pace.takesNewest());
        pace.noteAnswer();
        assertFalse(pace.takesNewest());
    }

    @Test
    void repeatedFailuresChangeTheOrderButNotTheSpeed() {
        pace.noteFailure();
        pace.noteRepeatedFailure();
        pace.noteRepeatedFailure();
        assertTrue(pace.takesNewest());
        assertTrue(pace.allowsCall());
    }

    @Test
    void afterASecondStreakItTakesTheNewestUntilNothingIsDue() {
        waitsOfFailures(10);
        pace.noteAnswer();
        assertFalse(pace.takesNewest());
        waitsOfFailures(3);
        pace.noteAnswer();
        assertTrue(pace.takesNewest());
        pace.noteNothingDue();
        assertFalse(pace.takesNewest());
    }

    private List<Integer> waitsOfFailures(int calls) {
        return Stream.generate(this::waitAndFail).limit(calls).toList();
    }

    private int waitAndFail() {
        int waited = 0;
        for (; !pace.allowsCall(); waited++) {
            seconds++;
        }
        pace.noteStart();
        pace.noteFailure();
        return waited;
    }
}
