"""The adapter for psycopg 3, and for an ORM that lends its psycopg connection, as Django does."""

import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import namedtuple_row
from psycopg.types.json import JsonbLoader

from .faults import Misuse
from .link import Lender, Link, transaction
from .runtime import ASYNCIO, BLOCKING, Runtime, WrongKind, run_blocking

Connection = psycopg.Connection[Any]
AsyncConnection = psycopg.AsyncConnection[Any]
Atomic = Callable[[], AbstractContextManager[object]]


@dataclass(frozen=True)
class Database(Lender[Connection]):
    """connect lends a connection; atomic is an ORM's own way to open a transaction on it."""

    connect: Callable[[], AbstractContextManager[Connection]]
    atomic: Atomic | None = None

    _runtime = BLOCKING

    @contextmanager
    def transaction(self) -> Iterator[Connection]:
        """A transaction with the package's checks.  If a subclass overrides this, the package uses that for its own."""
        manager = transaction(Database(self.connect, self.atomic))
        link = run_blocking(manager.__aenter__())
        try:
            yield link.handle
        except BaseException:
            if not run_blocking(manager.__aexit__(*sys.exc_info())):
                raise
        else:
            run_blocking(manager.__aexit__(None, None, None))

    @asynccontextmanager
    async def _link(self) -> AsyncIterator[Link]:
        if type(self).transaction is not Database.transaction:
            yield SubclassLink(self)
            return
        with self.connect() as db:
            yield PsycopgLink(BLOCKING, db, self.atomic)


@dataclass(frozen=True)
class AsyncDatabase(Lender[AsyncConnection]):
    """connect lends a connection, like the method connection of a pool, or opens one."""

    connect: Callable[[], AbstractAsyncContextManager[AsyncConnection] | Awaitable[AsyncConnection]]

    _runtime = ASYNCIO

    @asynccontextmanager
    async def _link(self) -> AsyncIterator[Link]:
        async with ASYNCIO.enter(self.connect()) as db:
            yield PsycopgLink(ASYNCIO, db)


class KeptConnection:
    """Lends one connection again and again, and opens another when that is closed."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self.connect = connect
        self.db: Connection | None = None

    @contextmanager
    def __call__(self) -> Iterator[Connection]:
        if self.db is None or self.db.closed:
            db = self.connect()
            if not db.autocommit:
                db.autocommit = True    # raises in an open transaction, where ours would be mere savepoints
            self.db = db
        yield self.db


class PsycopgLink(Link):
    def __init__(self, runtime: Runtime, db: Any, atomic: Atomic | None = None) -> None:
        require_connection(runtime, db)
        super().__init__(runtime, db, db)
        self.atomic = atomic

    async def query(self, sql: str, **values: object) -> list[Any]:
        return await query(self.runtime, self.driver, sql, values)

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[None]:
        self.require_idle()
        async with self.runtime.enter((self.atomic or self.driver.transaction)()):
            yield
            if self.driver.info.transaction_status != TransactionStatus.INTRANS:
                raise Misuse('a callback ended the transaction')
        self.require_idle()     # an ORM begins lazily: its outer transaction may show only now

    async def require_committed(self, xid: str) -> None:
        if self.atomic:
            with self.driver.transaction():
                (state,), = await self.query('SELECT pg_xact_status(CAST(:xid AS xid8))', xid=xid)
            if state != 'committed':
                raise RuntimeError('the ORM rolled the transaction back: do not hide errors in a callback')

    async def discard(self) -> None:
        if not self.atomic:     # an ORM would not notice, and lend the closed connection
            await self.runtime.wait(self.driver.close())

    def is_waiting(self) -> bool:
        return bool(self.driver.pgconn.transaction_status == TransactionStatus.ACTIVE)

    def require_idle(self) -> None:
        if self.driver.info.transaction_status in (TransactionStatus.INTRANS, TransactionStatus.INERROR):
            raise Misuse('idem has to commit, but a transaction is already open; '
                         'in Django, use non_atomic_requests and TransactionTestCase')


class SubclassLink(Link):
    """Gets each transaction from a subclass of Database, and has a connection only for as long as that lasts."""

    def __init__(self, database: Database) -> None:
        super().__init__(BLOCKING, None, None)
        self.database = database
        self.lost = False

    async def query(self, sql: str, **values: object) -> list[Any]:
        return await query(BLOCKING, self.driver, sql, values)

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[None]:
        try:
            with self.database.transaction() as db:
                self.handle = self.driver = db
                try:
                    yield
                finally:
                    self.lost = db.closed       # afterwards, a healthy one may be closed too
        finally:
            self.handle = self.driver = None

    async def discard(self) -> None:
        """The connection is the subclass's again."""

    def is_waiting(self) -> bool:
        db = self.driver
        return db is not None and db.pgconn.transaction_status == TransactionStatus.ACTIVE

    def is_lost(self) -> bool:
        return self.lost


def require_connection(runtime: Runtime, db: object) -> None:
    wanted = psycopg.AsyncConnection if runtime is ASYNCIO else psycopg.Connection
    if not isinstance(db, wanted):
        raise WrongKind(f'expected a psycopg.{wanted.__name__}, not a {type(db).__name__}; '
                        'see idem.aio for asyncio, and idem.sqlalchemy for sessions')


async def query(runtime: Runtime, db: Any, sql: str, values: dict[str, object]) -> list[Any]:
    kind: Any = psycopg.AsyncCursor if runtime is ASYNCIO else psycopg.Cursor
    async with runtime.enter(kind(db, row_factory=namedtuple_row)) as cursor:
        cursor.adapters.register_loader('jsonb', JsonbLoader)   # Django's connections return it as a string
        await runtime.wait(cursor.execute(re.sub(r':(\w+)', r'%(\1)s', sql), values))
        return list(await runtime.wait(cursor.fetchall())) if cursor.description else []
