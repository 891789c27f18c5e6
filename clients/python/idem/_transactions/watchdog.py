"""Ends the wait for a server that has gone silent.  TCP keepalives don't, since a proxy answers them."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from idem._common.faults import name_of
from idem._common.runtime import Cancellable, Job
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, BorrowedConnection, borrow
from idem._transactions.transaction import Transaction

log = logging.getLogger('idem')

PERIOD = 20.0  # seconds between two checks, and for the answer of the second connection
AS_LOGIN = 'SET LOCAL ROLE NONE'  # another role may not see the state of the login's sessions
IS_BUSY = """
SELECT count(*) > 0 FROM pg_stat_activity
WHERE pid = :pid AND (state = 'active' OR state_change > clock_timestamp() - make_interval(secs => :period))"""


class Period:
    """The tries of a transaction may share one, which doubles with each cut.

    A full pool has no connection to ask through, so a slow statement looks like silence, and would be cut each time.
    """

    def __init__(self) -> None:
        self.seconds = PERIOD


class Watchdog:
    """A long statement is not silence: another connection asks whether the transaction's backend is still at work."""

    def __init__(
        self, transaction: Transaction, second_database: BaseDatabase[object], period: Period | None = None
    ) -> None:
        self.period = period or Period()
        self.transaction = transaction
        self.borrowed = transaction.borrowed
        self.waiting = [self.borrowed]  # for the server
        self.second_database = second_database
        self.lock = threading.Lock()  # with blocking I/O, timers are threads
        self.watching = True
        self.busy = False
        self.timers: list[Cancellable] = []

    def __enter__(self) -> Watchdog:
        self.start(self.period.seconds, self.check)
        return self

    def __exit__(self, *_: object) -> None:
        with self.lock:
            self.watching = False
            for timer in self.timers:
                timer.cancel()

    def start(self, seconds: float, job: Job) -> None:
        with self.lock:
            if self.watching:
                self.timers.append(self.borrowed.runtime.later(seconds, job))

    async def check(self) -> None:
        self.busy = not self.borrowed.is_waiting()
        self.start(self.period.seconds, self.decide)
        for _ in range(2):  # a connection that was idle may have ended
            if not self.busy and self.watching:
                await self.ask()

    async def ask(self) -> None:
        try:
            async with borrow(self.second_database) as other:
                if other.driver is self.borrowed.driver:  # there is only one connection, so nothing can tell
                    self.busy = True
                    return
                pid = self.transaction.pid or drivers.backend_pid(self.borrowed.driver)
                with self.asking(other):
                    async with Transaction(other).open():
                        await other.query(AS_LOGIN, {})
                        ((self.busy,),) = await other.query(IS_BUSY, {'pid': pid, 'period': self.period.seconds / 2})
        except Exception as error:
            log.warning('could not ask whether the database is still at work: %s', name_of(error))

    @contextmanager
    def asking(self, other: BorrowedConnection) -> Iterator[None]:
        with self.lock:
            self.waiting.append(other)
        try:
            yield
        finally:
            with self.lock:
                self.waiting.remove(other)

    async def decide(self) -> None:
        if self.busy or not self.borrowed.is_waiting():
            await self.check()
            return
        with self.lock:
            if self.watching:
                log.warning('the database is silent; closing the connection')
                self.period.seconds *= 2
                for borrowed in self.waiting:
                    if borrowed.driver is not None:
                        drivers.abort(borrowed.driver)
