"""A transaction that is reported as done only if it has committed, with all that its callback wrote."""

import re
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager
from contextvars import ContextVar
from typing import Any, NoReturn, TypeVar

import psycopg

from idem._common.faults import CommitRefused, Fault, Misuse, calling_idem, fault_of, name_of
from idem._common.runtime import BLOCKING
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, Link, borrow

Value = TypeVar('Value')

# Read along with the first statement, which saves a round trip.  It also lets the warnings of COMMIT through.
IDENTIFIED = """
SELECT statement.*, CAST(pg_current_xact_id_if_assigned() AS text) AS xid, pg_backend_pid() AS pid,
    CASE current_setting('client_min_messages') WHEN 'error' THEN set_config('client_min_messages', 'warning', true) END
FROM ({}) AS statement"""
# For a session that was used before.  The lateral reference makes the server ask before it runs the statement.
AFTER_OTHERS = """
SELECT own.*, had_written FROM (SELECT pg_current_xact_id_if_assigned() IS NOT NULL AS had_written OFFSET 0) AS before,
    LATERAL (SELECT * FROM ({}) AS statement WHERE had_written IS NOT NULL OFFSET 0) AS own"""
# It fails if a callback hid an error, after which COMMIT would silently roll back.
VERIFY = """
SELECT CAST(pg_current_xact_id_if_assigned() AS text), set_config('client_min_messages', 'warning', true)"""
HAS_COMMITTED = "SELECT pg_xact_status(CAST(CAST(:xid AS text) AS xid8)) = 'committed'"
COMMIT = re.compile(r'\s*(COMMIT|END)\b', re.IGNORECASE)
ENDED = 'a callback has ended the transaction, so this statement would run outside it'
COMMITTED_EARLY = 'a callback ran COMMIT, so a part of its work is stored: remove it, or use a savepoint'

# The transaction whose callback has started the current code, which may outlive it in a task.
enclosing: ContextVar['Transaction | None'] = ContextVar('idem.enclosing', default=None)


class UnclaimedChanges(Exception):
    """Rolls back the changes that a session brought along, in a request that does not run."""


class Transaction:
    def __init__(self, link: Link, strict: bool = False) -> None:
        self.link = link
        self.strict = strict
        self.xid: str | None = None
        self.pid: int | None = None         # behind a pooler, the driver does not know it
        self.began_earlier = False          # in a request's session
        self.earlier_changes = False        # they commit only with the callback that does the request
        self.dropped_changes = False
        self.called_back = False
        self.in_callback = False
        self.misuse: Misuse | None = None   # it fails the transaction, even if the callback catches it
        self.committed_early = False        # by a callback
        self.committing = False
        self.committed = False
        self._committer: int | None = None  # the thread, while it is in the library's commit

    async def run(self, body: Callable[['Transaction'], Awaitable[Value]]) -> Value:
        try:
            async with self.open():
                return await body(self)
        except UnclaimedChanges:
            # A replay has to commit too, since it waits for the standby then.  So repeat it without them.
            self.xid, self.dropped_changes = None, True
        async with self.open():
            return await body(self)

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        hook_error = None
        with ExitStack() as commit:
            try:
                async with self.link.begin(self):
                    yield
                    if self.misuse:
                        raise self.misuse
                    if self.earlier_changes:
                        raise UnclaimedChanges
                    commit.enter_context(drivers.replicated(self.link.driver))
                    self.committing, self._committer = True, threading.get_ident()
            except Exception as error:
                if not await self._has_committed_despite(error):
                    raise
                if not self.committing:
                    self.committed_early = True
                    raise Misuse(COMMITTED_EARLY) from error
                hook_error = error      # of the application's on_commit or after_commit
            finally:
                self._committer = None
        if self.link.may_roll_back_silently and self.xid and not await self._has_committed():
            raise RuntimeError('the ORM rolled the transaction back: do not hide errors in a callback')
        self.committed = True
        if hook_error:
            raise hook_error

    async def query(self, sql: str, **values: object) -> list[Any]:
        if self.xid:
            return await self.link.query(sql, values)
        statement = AFTER_OTHERS.format(sql) if self.began_earlier else sql
        with calling_idem():
            rows = await self.link.query(IDENTIFIED.format(statement), values)
        if rows:
            self.xid, self.pid = rows[0].xid, rows[0].pid
            self.earlier_changes |= self.began_earlier and rows[0].had_written
        return rows

    async def execute(self, command: str) -> None:
        await self.link.query(command, {})

    def adopt_changes(self) -> None:
        """The request runs, so what its session brought along is part of it."""
        if self.dropped_changes:
            raise psycopg.errors.SerializationFailure('the record changed while the session was rolled back: try again')
        self.earlier_changes = False

    async def call(self, callback: Callable[..., object], *arguments: object) -> Any:
        """Runs the application's code, which must leave the transaction open."""
        result = await self._call(callback, *arguments)
        await self.verify()
        return result

    async def call_each(self, callback: Callable[..., object], arguments: Sequence[Value],
                        around: Callable[[Value], AbstractContextManager[None]]) -> None:
        """Each call finds the ORM as it would in a transaction of its own."""
        for number, argument in enumerate(arguments):
            if number > 0:
                await self.link.expire()
            with around(argument):
                await self._call(callback, argument)
        await self.verify()

    async def verify(self) -> None:
        (current, _), = await self.link.query(VERIFY, {})
        if self.xid and current != self.xid:
            raise RuntimeError('a callback rolled back')
        self.xid = current

    def in_commit_hook(self) -> bool:
        """Whether an ORM's commit has called the current code, as for on_commit.  In asyncio, any task may run then."""
        return self.link.runtime is BLOCKING and self._committer == threading.get_ident()

    def admit(self, statement: object) -> None:
        """For the statements that an adapter can see.  Any other COMMIT is noticed when it has happened."""
        if self.in_callback and isinstance(statement, str) and COMMIT.match(statement):
            self.refuse(CommitRefused())

    def refuse(self, misuse: Misuse) -> NoReturn:
        self.misuse = self.misuse or misuse
        raise misuse

    async def _call(self, callback: Callable[..., object], *arguments: object) -> Any:
        self.called_back = self.in_callback = True
        outer = enclosing.set(self)
        try:
            result = await self.link.runtime.call(callback, self.link.handle(self), *arguments)
            await self.link.flush()
            return result
        except psycopg.Rollback as error:   # psycopg's transaction would swallow it
            raise RuntimeError('a callback rolled back') from error
        except Exception as error:
            if self.misuse and self.misuse is not error:
                raise self.misuse from error
            raise
        finally:
            self.in_callback = False
            enclosing.reset(outer)

    async def _has_committed_despite(self, error: Exception) -> bool:
        if not self.xid or self.link.is_lost():
            return False
        if self.committing:     # without COMMIT's answer, the standby may lack it, whatever the primary says
            is_answered = fault_of(error) is not Fault.TRANSIENT and not isinstance(error, Misuse)
            return is_answered and await self._has_committed()
        try:
            return self.called_back and await self._has_committed()
        except Exception as another:
            error.add_note(f'idem could not ask whether a callback had committed: {name_of(another)}')
            return False

    async def _has_committed(self) -> bool:
        async with self.link.autocommit():
            (committed,), = await self.link.query(HAS_COMMITTED, {'xid': self.xid})
        return bool(committed)


async def transact(database: BaseDatabase[Any], body: Callable[[Transaction], Awaitable[Value]]) -> Value:
    async with borrow(database) as link:
        return await Transaction(link).run(body)


async def query_alone(link: Link, sql: str, **values: object) -> list[Any]:
    """Runs and commits a single statement."""
    transaction = Transaction(link)
    if link.has_own_begin():
        async with transaction.open():
            return await transaction.query(sql, **values)
    async with link.autocommit():
        with drivers.replicated(link.driver):
            return await transaction.query(sql, **values)
