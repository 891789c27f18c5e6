"""How often a worker may begin a call, and which.  Without a window, each call that gets no answer is UNKNOWN."""

import logging
import threading
import time

log = logging.getLogger('idem')

FAILURES_TO_SLOW_DOWN = 3
FIRST_PAUSE_SECONDS = 1.0
LONGEST_PAUSE_SECONDS = 30.0


class Pace:
    def __init__(self, operation: str) -> None:
        self.operation = operation
        self.lock = threading.Lock()
        self.failures = 0  # since the last answer
        self.pause = 0.0  # 0: full speed
        self.next_try = 0.0
        self.unanswered = 0  # like failures, but with the calls that had failed before
        self.streaks = 0  # of unanswered calls, since the worker last found nothing due
        self.answers = 0  # since the last claim

    def allows_call(self) -> bool:
        return time.monotonic() >= self.next_try

    def takes_newest(self) -> bool:
        """Whether the oldest calls may be the ones that fail.

        After a first streak, as at the end of an outage, they get another chance, since their windows end first.
        """
        return self.unanswered >= FAILURES_TO_SLOW_DOWN or self.streaks > 1

    def begin_claim(self) -> int:
        """The most calls for it: one more than were just answered, so that an outage meets few of them."""
        with self.lock:
            most, self.answers = 1 if self.unanswered else self.answers + 1, 0
        return most

    def note_idle(self) -> None:
        with self.lock:
            self.streaks = 0

    def note_start(self) -> None:
        with self.lock:
            if self.pause:
                self._pause_for(min(2 * self.pause, LONGEST_PAUSE_SECONDS))

    def note_repeated_failure(self) -> None:
        """A few calls that always fail are no outage, and their own backoff holds them back."""
        with self.lock:
            self._count_unanswered()

    def give_turn_back(self) -> None:
        """After a try that has put nothing at risk.  Calls that always fail would otherwise use up every turn."""
        with self.lock:
            self.next_try = 0.0

    def note_failure(self) -> None:
        with self.lock:
            self._count_unanswered()
            self.failures += 1
            if self.failures == FAILURES_TO_SLOW_DOWN:
                log.warning(
                    '%s: call after call gets no answer; slowing down until one does. '
                    'If only some tenants or endpoints fail, see independent_failures',
                    self.operation,
                )
                self._pause_for(FIRST_PAUSE_SECONDS)

    def note_answer(self) -> None:
        with self.lock:
            if self.pause:
                log.info('%s: a call has had an answer; back at full speed', self.operation)
            self.failures = self.unanswered = 0
            self.answers += 1
            self._pause_for(0)

    def _count_unanswered(self) -> None:
        self.unanswered += 1
        if self.unanswered == FAILURES_TO_SLOW_DOWN:
            self.streaks += 1

    def _pause_for(self, seconds: float) -> None:
        self.pause = seconds
        self.next_try = time.monotonic() + seconds
