"""The databases of idem.sqlalchemy, which also stand for a request's own session."""

from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from copy import copy
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Any, Self, TypeVar

from sqlalchemy import Engine, exc
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from idem._adapters.sqlalchemy.connection import BorrowedSession, execute, sync_session_of
from idem._adapters.sqlalchemy.pool import connecting
from idem._common.faults import Fault, Unavailable, classify, name_of
from idem._common.options import drop_default, option_of
from idem._common.redaction import safe_to_log
from idem._common.runtime import ASYNCIO, Runtime, WrongKind
from idem._transactions.connection import AsyncioDatabase, BaseDatabase, BlockingDatabase, BorrowedConnection, Handle
from idem._transactions.protocols import is_session

if TYPE_CHECKING:
    import typing_extensions
    from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker  # it needs greenlet

    S = typing_extensions.TypeVar('S', bound=Session, default=Session, covariant=True)
    AsyncS = typing_extensions.TypeVar('AsyncS', bound=AsyncSession, default=AsyncSession, covariant=True)
else:
    S, AsyncS = TypeVar('S'), TypeVar('AsyncS')


@dataclass(frozen=True)
class SessionDatabase(BaseDatabase[Handle]):
    sessions: Any
    _: KW_ONLY
    strict: bool = False

    def __post_init__(self) -> None:
        drop_default(self, 'strict')

    @asynccontextmanager
    async def _borrow(self) -> AsyncIterator[BorrowedConnection]:
        async with AsyncExitStack() as stack:
            session = current(self.sessions) if is_session(self.sessions) else await self._new_session(stack)
            borrowed = BorrowedSession(self._runtime, session, option_of(self, 'strict'))
            stack.push_async_callback(borrowed.release)
            try:
                yield borrowed
            except (exc.SQLAlchemyError, OSError) as error:
                may_pass = isinstance(error, exc.DBAPIError) and classify(error) in (Fault.TRANSIENT, Fault.DOUBTFUL)
                if may_pass or borrowed.is_lost():
                    raise safe_to_log(Unavailable(
                        f'the transaction failed with {name_of(error)}: try again')) from error
                raise

    async def _new_session(self, stack: AsyncExitStack) -> Any:
        """It is bound to a connection, so that a callback's session.bind is within the transaction too."""
        engine: Any = getattr(self.sessions, 'kw', {}).get('bind')
        if not isinstance(getattr(engine, 'sync_engine', None) if self._runtime is ASYNCIO else engine, Engine):
            raise WrongKind('Database needs a sessionmaker(engine), and AsyncDatabase an async_sessionmaker(engine): '
                            'idem commits, so it cannot join the transaction of a connection')
        with connecting():
            connection = await stack.enter_async_context(self._runtime.enter(engine.connect()))
        session = self.sessions(bind=connection, join_transaction_mode='control_fully')
        return await stack.enter_async_context(self._runtime.enter(session))

    def _belongs_to_caller(self) -> bool:
        return is_session(self.sessions)

    def _current(self) -> Self:
        database = copy(self)       # a subclass's constructor may have other parameters
        object.__setattr__(database, 'sessions', current(self.sessions))
        return database


@dataclass(frozen=True)
class Database(SessionDatabase[S], BlockingDatabase[S]):
    """With strict, a callback may not take a second connection from the engine."""

    sessions: sessionmaker[S] | S | scoped_session[S]

    def _for_second_connection(self) -> 'Database[Any]':
        return Database(sessionmaker(engine_of(self.sessions))) if is_session(self.sessions) else self


@dataclass(frozen=True)
class AsyncDatabase(SessionDatabase[AsyncS], AsyncioDatabase[AsyncS]):
    """With strict, a callback may not take a second connection from the engine."""

    sessions: 'async_sessionmaker[AsyncS] | AsyncS | async_scoped_session[AsyncS]'

    def _for_second_connection(self) -> 'AsyncDatabase[Any]':
        from sqlalchemy.ext.asyncio import AsyncEngine, async_sessionmaker

        if is_session(self.sessions):
            return AsyncDatabase(async_sessionmaker(AsyncEngine(engine_of(self.sessions))))
        return self

    def _callers_scope(self) -> AbstractContextManager[None]:
        return standing_for(self.sessions, current(self.sessions))


def database_for_session(session: Any) -> Database | AsyncDatabase:
    kind = Database if isinstance(session, Session | scoped_session) else AsyncDatabase
    return kind(session, strict=True)


def current(sessions: Any) -> Any:
    """The session behind a scoped one, such as Flask's db.session."""
    return sessions() if hasattr(sessions, 'session_factory') else sessions


@contextmanager
def standing_for(sessions: Any, session: Any) -> Iterator[None]:
    """Registers the session in the current scope, because a callback may also write through the scoped session."""
    is_new_scope = sessions is not session and not sessions.registry.has()
    if is_new_scope:
        sessions.registry.set(session)
    try:
        yield
    finally:
        if is_new_scope:
            sessions.registry.clear()


def engine_of(session: Any) -> Engine:
    engine: Engine = current(session).get_bind().engine
    return engine


async def query(runtime: Runtime, session: Any, sql: str, values: dict[str, object]) -> list[Any]:
    session = current(session)
    sync_session = sync_session_of(runtime, session)
    rows: list[Any] = (await session.run_sync(execute, sql, values) if runtime is ASYNCIO
                       else execute(sync_session, sql, values))
    return rows
