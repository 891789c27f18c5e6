"""idem.django.Database, and the connection that it lends."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from django import db
from django.db.transaction import atomic, get_autocommit, get_rollback

from idem._adapters.psycopg.database import BorrowedPsycopg, Connection
from idem._common.faults import Fault, Misuse, Unavailable, classify, name_of
from idem._common.redaction import safe_to_log
from idem._common.runtime import BLOCKING
from idem._transactions.connection import BlockingDatabase, BorrowedConnection
from idem._transactions.guard import Guard


@dataclass(frozen=True)
class Database(BlockingDatabase[Connection]):
    """using names one of the DATABASES."""

    using: str = db.DEFAULT_DB_ALIAS

    @asynccontextmanager
    async def _borrow(self) -> AsyncIterator[BorrowedConnection]:
        wrapper = db.connections[self.using]
        try:
            connect(wrapper)
        except db.OperationalError as error:
            raise safe_to_log(Unavailable(f'could not connect: {error}')) from error
        try:
            yield BorrowedDjango(wrapper)
        except db.Error as error:
            if classify(error) in (Fault.TRANSIENT, Fault.DOUBTFUL):
                raise safe_to_log(Unavailable(f'the transaction failed with {name_of(error)}: try again')) from error
            raise


def connect(wrapper: Any) -> None:
    if wrapper.connection is not None and wrapper.connection.closed:
        wrapper.close()     # outside a request, Django would never open another
    wrapper.cursor().close()    # it connects, after the health check that is due
    if not get_autocommit(wrapper.alias):
        raise Misuse('idem has to commit, but a transaction is already open; '
                     'use non_atomic_requests, and TransactionTestCase in tests')


class BorrowedDjango(BorrowedPsycopg):
    def __init__(self, wrapper: Any) -> None:
        super().__init__(BLOCKING, wrapper.connection)
        self.wrapper = wrapper

    @asynccontextmanager
    async def begin(self, guard: Guard) -> AsyncIterator[None]:
        def admit(execute: Callable[..., object], statement: str, *more: object) -> object:
            guard.admit(statement)
            return execute(statement, *more)

        with atomic(self.wrapper.alias), self.wrapper.execute_wrapper(admit):
            yield
            if get_rollback(self.wrapper.alias):
                raise safe_to_log(RuntimeError('a callback has asked for a rollback, or has hidden an error'))

    async def discard(self) -> None:
        self.driver.close()     # so that Django's pool does not keep it
        self.wrapper.close()
