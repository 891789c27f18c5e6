"""The package's transactions in a SQLAlchemy session, which may be a request's own, and have been used before."""

import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from typing import Any

from sqlalchemy import Connection, Dialect, event, exc, text
from sqlalchemy.orm import Session, SessionTransactionOrigin

from idem._adapters.sqlalchemy import pool
from idem._adapters.sqlalchemy.earlier_work import EarlierWork
from idem._adapters.sqlalchemy.internals import (
    close_deferred,
    commit_listeners,
    has_begin_listener,
    has_other_connection,
    hide_parameters,
)
from idem._common.faults import Misuse, require_postgresql
from idem._common.json import jsonb_of
from idem._common.outages import logging_in
from idem._common.redaction import ErrorHook, safe_to_log
from idem._common.runtime import ASYNCIO, Runtime, WrongKind
from idem._common.warnings import warn_guard_is_off
from idem._transactions import drivers
from idem._transactions.connection import BorrowedConnection
from idem._transactions.guard import ENDED, Guard, Phase
from idem._transactions.hooks import IsolatedHook
from idem._transactions.parameters import parameters_of
from idem._transactions.pool import watch

IN_USE = 'idem.in_use'  # in session.info
OTHER_BIND = "the session used a second connection, outside idem's transaction"


class BorrowedSession(BorrowedConnection):
    """It works on the synchronous session, also behind an AsyncSession."""

    def __init__(self, runtime: Runtime, session: Any, strict: bool) -> None:
        super().__init__(runtime, None)
        self.given = session
        self.session = sync_session_of(runtime, session)
        self.strict = strict
        self.connection: Any = None
        self.held = ExitStack()
        self.earlier_work = EarlierWork()
        self.has_autocommit = False
        self.executing = False

    def begin(self, guard: Guard) -> AbstractAsyncContextManager[None]:
        return self.enter(self.session_transaction(guard))

    def has_own_begin(self) -> bool:
        return not self.can_autocommit() or has_begin_listener(self.session, self.connection)

    def autocommit(self) -> AbstractAsyncContextManager[None]:
        return self.enter(self.driver_autocommit()) if self.can_autocommit() else self.begin(Guard())

    def can_autocommit(self) -> bool:
        return self.has_autocommit and not self.connection.closed

    async def query(self, sql: str, values: dict[str, object]) -> list[Any]:
        rows: list[Any] = await self.run(self.send, sql, values)
        return rows

    async def query_first(self, sql: str, values: dict[str, object]) -> list[Any]:
        return await self.earlier_work.query_first(lambda statement: self.query(statement, values), sql)

    def adopt_changes(self) -> None:
        self.earlier_work.adopt()

    def require_adopted(self) -> None:
        self.earlier_work.require_adopted()

    def handle(self, guard: Guard) -> Any:
        return self.given

    def own_handle(self) -> Any:
        return self.given

    async def flush(self) -> None:
        await self.run(self.session.flush)

    async def expire(self) -> None:
        await self.flush()
        self.session.expire_all()

    @contextmanager
    def isolating_hooks(self, report: ErrorHook) -> Iterator[None]:
        earlier = len(commit_listeners(self.session))
        yield
        listeners = commit_listeners(self.session)
        for place in range(earlier, len(listeners)):
            listeners[place] = IsolatedHook(listeners[place], report)

    async def discard(self) -> None:
        if self.connection is not None and not self.connection.closed:
            await self.run(self.connection.invalidate)

    async def release(self) -> None:
        await self.run(self.held.close)

    def is_waiting(self) -> bool:
        return self.executing

    def send(self, sql: str, values: dict[str, object]) -> list[Any]:
        if IN_USE in self.session.info:
            with self.session.no_autoflush:  # not before the claim has decided that the request runs
                return execute(self.session, sql, values)
        with self.connection.begin():  # in autocommit
            return execute(self.connection, sql, values)

    @contextmanager
    def session_transaction(self, guard: Guard) -> Iterator[None]:
        session, earlier = self.session, self.session.get_transaction()
        is_explicit = earlier and earlier.origin is not SessionTransactionOrigin.AUTOBEGIN
        if is_explicit or session.in_nested_transaction() or IN_USE in session.info:
            raise Misuse('idem has to commit, but a transaction is already open: call it outside session.begin()')
        with ExitStack() as stack:
            stack.enter_context(self.in_use())
            with earlier or session.begin():  # within it, a callback can't roll back and go on
                self.connect()
                self.listen(guard, stack)
                if earlier and has_other_connection(earlier, self.connection):
                    raise Misuse(f'{OTHER_BIND}: commit the session before you call idem')
                self.earlier_work.begin(session, is_continued=earlier is not None)
                yield
                self.executing = True
        if self.connection.in_transaction():
            raise Misuse("idem has to commit, but the session has joined its connection's transaction")

    @contextmanager
    def in_use(self) -> Iterator[None]:
        self.session.info[IN_USE] = True
        try:
            yield
        finally:
            del self.session.info[IN_USE]
            self.earlier_work.end()
            self.executing = False
            if left_open := self.session.get_transaction():  # by an after_commit listener that has failed
                left_open.close()

    def connect(self) -> None:
        self.held.close()
        if isinstance(self.session.bind, Connection):
            self.connection = self.session.connection()
        else:
            with logging_in(), pool.connecting():
                self.connection = self.session.connection()
            self.held.enter_context(close_deferred(self.connection))
        require_postgresql(self.connection.dialect.name)
        refuse_psycopg2(self.connection.dialect)
        pooled = self.connection.connection
        self.has_autocommit = hasattr(pooled.dbapi_connection, 'autocommit')
        if not self.has_autocommit:
            warn_guard_is_off('the refusal of an engine in AUTOCOMMIT', "SQLAlchemy's dbapi_connection.autocommit")
        elif pooled.dbapi_connection.autocommit:
            raise Misuse('idem needs transactions: give it an engine without isolation_level="AUTOCOMMIT"')
        self.driver = pooled.driver_connection
        self.sources = [self.connection.engine.pool]
        watch(self.connection.engine.pool, 'connect')

    def listen(self, guard: Guard, listeners: ExitStack) -> None:
        def refuse_commit(session: Session) -> None:
            if guard.phase is not Phase.COMMITTING and not session.in_nested_transaction():
                guard.refuse(
                    Misuse(
                        'a callback must not commit: call session.flush() instead. If code without idem '
                        'shares that commit, see "Add idem to an existing service" in the manual'
                    )
                )

        def refuse_other_bind(session: Session, _: object, connection: Connection) -> None:
            if connection is not self.connection:
                guard.refuse(Misuse(f'{OTHER_BIND}: remove its binds'))

        def before_statement(connection: Connection, cursor: object, statement: str, *_: object) -> None:
            guard.admit(statement)
            if guard.phase is Phase.IN_CALLBACK and drivers.is_idle(self.driver):
                raise safe_to_log(RuntimeError(ENDED))
            self.executing = True

        def after_statement(*_: object) -> None:
            self.executing = guard.phase is Phase.COMMITTING

        for listener in (
            (self.session, 'before_commit', refuse_commit),
            (self.session, 'after_begin', refuse_other_bind),
            (self.connection, 'before_cursor_execute', before_statement),
            (self.connection, 'after_cursor_execute', after_statement),
        ):
            event.listen(*listener)
            listeners.callback(event.remove, *listener)

    @contextmanager
    def driver_autocommit(self) -> Iterator[None]:
        dbapi = self.connection.connection.dbapi_connection
        dbapi.autocommit = True
        try:
            yield
        finally:
            if not self.connection.invalidated:
                dbapi.autocommit = False

    async def run(self, function: Callable[..., Any], *arguments: object) -> Any:
        if self.runtime is ASYNCIO:
            return await self.given.run_sync(lambda _: function(*arguments))
        return function(*arguments)

    @asynccontextmanager
    async def enter(self, manager: AbstractContextManager[None]) -> AsyncIterator[None]:
        await self.run(manager.__enter__)
        try:
            yield
        except BaseException:
            await self.run(manager.__exit__, *sys.exc_info())
            raise
        await self.run(manager.__exit__, None, None, None)


def sync_session_of(runtime: Runtime, session: Any) -> Session:
    sync_session = getattr(session, 'sync_session', None) if runtime is ASYNCIO else session
    if not isinstance(sync_session, Session):
        raise WrongKind(f'idem needs a Session, and idem.aio an AsyncSession, not a {type(session).__name__}')
    return sync_session


def refuse_psycopg2(dialect: Dialect) -> None:
    if dialect.driver.startswith('psycopg2'):
        raise Misuse(
            "idem does not work with psycopg2, which would show request bodies and events in the server's log and to "
            "pg_monitor: begin the engine's URL with postgresql+psycopg://"
        )


def execute(target: Session | Connection, sql: str, values: dict[str, object]) -> list[Any]:
    plain = parameters_of(values, lambda document, name: jsonb_of(document.obj, name))
    try:
        result: Any = target.execute(text(sql), plain)
    except exc.StatementError as error:
        hide_parameters(error)
        raise
    return list(result) if result.returns_rows else []
