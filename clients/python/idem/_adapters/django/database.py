"""idem.django.Database, and the connection that it lends."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Any

from django import db
from django.db.transaction import atomic, get_autocommit, get_rollback

from idem._adapters.django.aliases import other_writes_logged, renew_others
from idem._adapters.psycopg.database import BorrowedPsycopg, Connection
from idem._common.faults import Fault, Misuse, Unavailable, classify, name_of
from idem._common.redaction import ErrorHook, safe_to_log
from idem._common.runtime import BLOCKING
from idem._common.warnings import warn_guard_is_off
from idem._transactions.connection import BlockingDatabase, BorrowedConnection
from idem._transactions.guard import Guard
from idem._transactions.hooks import IsolatedHook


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

    @contextmanager
    def _like_a_request(self) -> Iterator[None]:
        renew_others(self.using)
        try:
            yield
        finally:
            renew_others(self.using)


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

        with atomic(self.wrapper.alias), self.wrapper.execute_wrapper(admit), other_writes_logged(self.wrapper.alias):
            yield
            if get_rollback(self.wrapper.alias):
                raise safe_to_log(RuntimeError('a callback has asked for a rollback, or has hidden an error'))

    @contextmanager
    def isolating_hooks(self, report: ErrorHook) -> Iterator[None]:
        earlier = len(self.commit_hooks())
        yield
        hooks = self.commit_hooks()     # a rollback to a savepoint replaces the list
        hooks[earlier:] = [(savepoints, hook if robust else IsolatedHook(hook, report), robust)
                           for savepoints, hook, robust in hooks[earlier:]]

    def commit_hooks(self) -> list[Any]:
        if not hasattr(self.wrapper, 'run_on_commit'):
            warn_guard_is_off("the isolation of a batch's commit hooks", "Django's run_on_commit")
        return getattr(self.wrapper, 'run_on_commit', [])

    async def discard(self) -> None:
        self.driver.close()     # so that Django's pool does not keep it
        self.wrapper.close()
