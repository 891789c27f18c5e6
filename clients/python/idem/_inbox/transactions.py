"""The transactions that an inbox has open, one for each backlog.  Other threads may look at them, and abort them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any

from idem._common.faults import Misuse
from idem._inbox.backlogs import Backlog
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, borrow
from idem._transactions.guard import Phase
from idem._transactions.transaction import Transaction
from idem._transactions.watchdog import Watchdog

NEEDS_POOL = 'concurrency needs a connection for each partition: give the inbox a pool or a sessionmaker'


class OpenTransactions:
    def __init__(self, database: BaseDatabase[Any], second_database: BaseDatabase[Any], in_consume: bool) -> None:
        self.database = database
        self.second_database = second_database
        self.in_consume = in_consume
        self.in_use: dict[Backlog, Transaction] = {}

    @asynccontextmanager
    async def new(self, backlog: Backlog) -> AsyncIterator[Transaction]:
        async with borrow(self.database, may_join_test=not self.in_consume) as borrowed:
            if borrowed.driver is not None and borrowed.driver in self.connections():
                raise Misuse(NEEDS_POOL)
            transaction = self.in_use[backlog] = Transaction(
                borrowed, in_loop=self.in_consume, is_always_strict=self.in_consume
            )
            search = backlog.blocker.searching(transaction, self.second_database) if backlog.blocker else nullcontext()
            try:
                with Watchdog(transaction, self.second_database), search:
                    yield transaction
            finally:
                del self.in_use[backlog]

    def connections(self) -> list[Any]:
        return [driver for one in self.in_use.copy().values() if (driver := one.borrowed.driver) is not None]

    def abort(self) -> None:
        """Makes those fail that wait for the database."""
        for driver in self.connections():
            drivers.abort(driver)

    def is_any_committing(self) -> bool:
        """Whether one is in its COMMIT, or in the hooks that follow."""
        return any(one.guard.phase is Phase.COMMITTING for one in self.in_use.copy().values())

    def is_in_application(self, backlog: Backlog) -> bool:
        """Whether the backlog's step is in an effect or a hook, rather than waiting for the database itself."""
        transaction = self.in_use.get(backlog)
        if transaction is None or (driver := transaction.borrowed.driver) is None:
            return False
        if transaction.guard.phase is Phase.COMMITTING:
            return drivers.is_idle(driver)
        return transaction.guard.phase is Phase.IN_CALLBACK or not transaction.borrowed.is_waiting()
