"""Bounds the wait for another member, which may have frozen with the same message in its transaction.

The same statement tells whether the server is still the one on which the member has started.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from idem._common.faults import name_of, sqlstate_of
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, borrow
from idem._transactions.transaction import Transaction

log = logging.getLogger('idem')

LOCK_NOT_AVAILABLE = '55P03'
# The list is evaluated from left to right, so the effect has the application's own timeout again.
BOUNDED = """
SELECT set_config('lock_timeout', '200ms', true) AS bound, {} AS answer, inbox_server() AS server,
    set_config('lock_timeout', own, true) AS restored
FROM current_setting('lock_timeout') AS own"""
ASK_AFTER_SECONDS = 0.05  # early in that wait
BLOCKERS = 'SELECT unnest(pg_blocking_pids(:pid))'


class Blocked(Exception):
    """One of idem's own statements has given up waiting for another transaction."""


class OtherServer(Exception):
    """The database may have lost the effects of earlier messages, which have to come first."""


def require_server(expected: str | None, found: str) -> None:
    if expected not in (None, found):
        raise OtherServer


@contextmanager
def reporting_blocked() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if sqlstate_of(error) == LOCK_NOT_AVAILABLE:
            raise Blocked from error
        raise


async def call_bounded(transaction: Transaction, call: str, server: str | None, **values: object) -> Any:
    with reporting_blocked():
        (row,) = await transaction.query(BOUNDED.format(call), **values)
    require_server(server, row.server)
    return row.answer


class Blocker:
    """The transaction that a message waits for.  Only a second connection can see it, and only during the wait."""

    def __init__(self) -> None:
        self.pids: list[int] = []

    def __str__(self) -> str:
        return 'another transaction' + ''.join(f' (pid {pid})' for pid in self.pids)

    @contextmanager
    def searching(self, waiting: Transaction, second_database: BaseDatabase[Any]) -> Iterator[None]:
        timer = waiting.borrowed.runtime.later(ASK_AFTER_SECONDS, lambda: self.find(waiting, second_database))
        try:
            yield
        finally:
            timer.cancel()

    async def find(self, waiting: Transaction, second_database: BaseDatabase[Any]) -> None:
        driver = waiting.borrowed.driver
        if driver is None:
            return
        try:
            pid = drivers.backend_pid(driver)
            async with borrow(second_database) as other:
                if other.driver is not driver:
                    async with Transaction(other).open():
                        self.pids = [found for (found,) in await other.query(BLOCKERS, {'pid': pid})]
        except Exception as error:
            log.warning('could not ask which transaction is in the way: %s', name_of(error))
