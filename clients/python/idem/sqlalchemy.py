"""The adapter for SQLAlchemy 2, on psycopg, psycopg2 or asyncpg.  Callbacks get a session of your sessionmaker."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg.types.json import Jsonb
from sqlalchemy import Engine, event, exc, text
from sqlalchemy.orm import Session, sessionmaker

from .faults import Fault, Misuse, fault_of, name_of
from .link import Lender, Link
from .runtime import ASYNCIO, BLOCKING, Runtime, WrongKind

if TYPE_CHECKING:       # it needs greenlet
    from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker  # noqa: F401

__all__ = ['AsyncDatabase', 'Database']


@dataclass(frozen=True)
class Database(Lender[Session]):
    sessions: sessionmaker[Any]

    _runtime = BLOCKING

    @asynccontextmanager
    async def _link(self) -> AsyncIterator[Link]:
        async with session_link(BLOCKING, self.sessions) as link:
            yield link


@dataclass(frozen=True)
class AsyncDatabase(Lender['AsyncSession']):
    sessions: 'async_sessionmaker[Any]'

    _runtime = ASYNCIO

    @asynccontextmanager
    async def _link(self) -> AsyncIterator[Link]:
        async with session_link(ASYNCIO, self.sessions) as link:
            yield link


@asynccontextmanager
async def session_link(runtime: Runtime, sessions: Any) -> AsyncIterator[Link]:
    """The session is bound to one connection, which it would otherwise give back at each commit."""
    engine = engine_of(runtime, sessions)
    async with AsyncExitStack() as stack:
        try:
            connection = await stack.enter_async_context(runtime.enter(engine.connect()))
        except (TypeError, ValueError, exc.ProgrammingError):   # a wrong option
            raise
        except Exception as error:      # each driver has classes of its own
            raise psycopg.OperationalError(f'could not connect: {error}') from error
        session = await stack.enter_async_context(
            runtime.enter(sessions(bind=connection, join_transaction_mode='control_fully')))
        link = SessionLink(runtime, session, connection)
        try:
            yield link
        except (exc.SQLAlchemyError, OSError) as error:
            may_pass = isinstance(error, exc.DBAPIError) and fault_of(error) in (Fault.PASSING, Fault.DOUBTFUL)
            if may_pass or link.is_lost():
                raise psycopg.OperationalError(f'the transaction failed with {name_of(error)}: try again') from error
            raise


def engine_of(runtime: Runtime, sessions: Any) -> Any:
    engine = getattr(sessions, 'kw', {}).get('bind')
    if not isinstance(getattr(engine, 'sync_engine', None) if runtime is ASYNCIO else engine, Engine):
        raise WrongKind('Database needs a sessionmaker(engine), and AsyncDatabase an async_sessionmaker(engine)')
    return engine


class SessionLink(Link):
    def __init__(self, runtime: Runtime, session: Any, connection: Any) -> None:
        self.connection = connection
        self.sync_connection = getattr(connection, 'sync_connection', connection)
        pooled = self.sync_connection.connection
        if pooled.dbapi_connection.autocommit:
            raise Misuse('idem needs transactions: give it an engine without isolation_level="AUTOCOMMIT"')
        super().__init__(runtime, session, pooled.driver_connection)
        self.executing = False

        sync_session = getattr(session, 'sync_session', session)
        event.listen(sync_session, 'after_begin', self.refuse_other_connection)
        event.listen(sync_session, 'before_commit', self.refuse_early_commit)
        event.listen(self.sync_connection, 'before_cursor_execute', lambda *_: self.note_executing(True))
        event.listen(self.sync_connection, 'after_cursor_execute', lambda *_: self.note_executing(False))

    async def query(self, sql: str, **values: object) -> list[Any]:
        await self.runtime.wait(self.handle.flush())    # a callback's writes come before our statement
        return await query(self.runtime, self.handle, sql, values)

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[None]:
        async with self.runtime.enter(self.handle.begin()):     # within it, a callback can't roll back and go on
            yield

    async def discard(self) -> None:
        await self.runtime.wait(self.connection.invalidate())

    def is_waiting(self) -> bool:
        return self.executing or self.committing

    def note_executing(self, executing: bool) -> None:
        self.executing = executing

    def refuse_other_connection(self, session: Session, transaction: object, connection: object) -> None:
        if connection is not self.sync_connection:
            raise Misuse("the session used a second connection, outside idem's transaction: remove its binds")

    def refuse_early_commit(self, session: Session) -> None:
        if not self.committing and not session.in_nested_transaction():
            raise Misuse('a callback must not commit: call session.flush() instead')


async def query(runtime: Runtime, session: Any, sql: str, values: dict[str, object]) -> list[Any]:
    if not isinstance(getattr(session, 'sync_session', None) if runtime is ASYNCIO else session, Session):
        raise WrongKind(f'idem needs a Session, and idem.aio an AsyncSession, not a {type(session).__name__}')
    plain = {name: json.dumps(value.obj) if isinstance(value, Jsonb) else value for name, value in values.items()}
    try:
        result = await runtime.wait(session.execute(text(sql), plain))
    except exc.StatementError as error:
        error.hide_parameters = True    # its message would quote a body
        raise
    return list(result) if result.returns_rows else []
