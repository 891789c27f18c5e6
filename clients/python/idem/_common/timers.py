"""Timers for blocking code.  They share one thread, since nearly all are cancelled, and a thread each is slow."""

import threading
import time
from collections.abc import Callable


class Timer:
    def __init__(self, timers: Timers, due: float, job: Callable[[], None]) -> None:
        self.timers = timers
        self.due = due
        self.job = job

    def cancel(self) -> None:
        with self.timers.lock:
            self.timers.pending.discard(self)


class Timers:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.pending: set[Timer] = set()
        self.thread: threading.Thread | None = None
        self.wake_at = 0.0

    def start(self, seconds: float, job: Callable[[], None]) -> Timer:
        """The job gets a thread of its own."""
        timer = Timer(self, time.monotonic() + seconds, job)
        with self.lock:
            self.pending.add(timer)
            if self.thread is None or not self.thread.is_alive():  # as after a fork
                self.wake_at = timer.due
                self.thread = threading.Thread(target=self.run, name='idem-timers', daemon=True)
                self.thread.start()
            elif timer.due < self.wake_at:
                self.wake_at = timer.due
                self.changed.notify()
        return timer

    def run(self) -> None:
        with self.changed:
            while True:
                self.changed.wait(self.wake_at - time.monotonic())
                for timer in [timer for timer in self.pending if timer.due <= time.monotonic()]:
                    self.pending.remove(timer)
                    threading.Thread(target=timer.job, daemon=True).start()
                if not self.pending:
                    self.thread = None
                    return
                self.wake_at = min(timer.due for timer in self.pending)
