"""What the package needs of a database library.  An adapter supplies a Database, and its BorrowedConnection."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    nullcontext,
)
from typing import Any, ClassVar

import psycopg

from idem._common.faults import Misuse, ReadOnlySqlTransaction, Unavailable, is_stale, needs_new_connection
from idem._common.outages import logging_in, raise_for_lost_session
from idem._common.redaction import ErrorHook, safe_to_log
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime
from idem._transactions import drivers
from idem._transactions.guard import Guard


class UnclaimedChanges(Exception):
    """Rolls back the changes that a session brought along, in a request that does not run."""


class BorrowedConnection(ABC):
    may_roll_back_silently = False  # as an ORM does after a hidden error
    strict = True  # the Database's option

    def __init__(self, runtime: Runtime, driver: Any) -> None:
        self.runtime = runtime
        self.driver = driver
        self.sources: list[object] = []  # the pool and the function from which a callback must not take another

    @abstractmethod
    def begin(self, guard: Guard) -> AbstractAsyncContextManager[None]:
        """The library's own transaction."""

    def is_in_test(self) -> bool:
        """Whether a test has opened a transaction that it will roll back, in which ours are savepoints."""
        return False

    @abstractmethod
    def has_own_begin(self) -> bool:
        """Whether the application adds to the beginning of each transaction, as for SET LOCAL ROLE."""

    @abstractmethod
    def autocommit(self) -> AbstractAsyncContextManager[None]:
        """Saves a single statement its BEGIN and COMMIT.  Only after a transaction of this connection."""

    @abstractmethod
    async def query(self, sql: str, values: dict[str, object]) -> list[Any]:
        """Parameters are written as :name, and JSON is given as Jsonb.  The rows are named tuples."""

    async def query_first(self, sql: str, values: dict[str, object]) -> list[Any]:
        """Like query, as long as the package has written nothing in the transaction."""
        return await self.query(sql, values)

    def adopt_changes(self) -> None:  # noqa: B027
        """The request runs, so what its session brought along is part of it."""

    def require_adopted(self) -> None:  # noqa: B027
        """Raises UnclaimedChanges if COMMIT would store what the session brought along, although nothing has run."""

    @abstractmethod
    def handle(self, guard: Guard) -> Any:
        """What a callback gets: a connection or a session."""

    def own_handle(self) -> Any:
        """What the application gets in a transaction of its own."""
        return self.driver

    async def flush(self) -> None:  # noqa: B027
        """Sends the writes that an ORM has deferred."""

    async def expire(self) -> None:  # noqa: B027
        """Has an ORM load its objects again, as a new session would."""

    def isolating_hooks(self, report: ErrorHook) -> AbstractContextManager[None]:
        """An ORM's commit hooks that are added in this block will report their errors, and so cancel no others."""
        return nullcontext()

    @abstractmethod
    async def discard(self) -> None:
        """Keeps the connection from being lent again."""

    @abstractmethod
    def is_waiting(self) -> bool:
        """Whether a statement awaits the server's answer."""

    def is_lost(self) -> bool:
        return self.driver is not None and drivers.is_closed(self.driver)


class BaseDatabase[Handle](ABC):
    _runtime: ClassVar[Runtime]

    @abstractmethod
    def _borrow(self) -> AbstractAsyncContextManager[BorrowedConnection]: ...

    def _source(self) -> object:
        """The pool or the function that gives its connections, if that is known before one is borrowed."""
        return None

    def _current(self) -> BaseDatabase[Handle]:
        """With the session of the current request in place of a scoped one, which other tasks would not share."""
        return self

    def _like_a_request(self) -> AbstractContextManager[None]:
        """Around a step of consume: replaces the framework's other connections if they are broken."""
        return nullcontext()

    def _close_broken_connections(self) -> None:  # noqa: B027
        """Between two tries at storing an answer: the framework's other connections, which a callback may need."""

    def _callers_scope(self) -> AbstractContextManager[None]:
        """For another task to enter, in which a scoped session then stands for the session of this one."""
        return nullcontext()

    def _belongs_to_caller(self) -> bool:
        """Whether it is a session, which the caller will close."""
        return False

    def _for_second_connection(self) -> BaseDatabase[Handle]:
        """For a second connection, which a single session can't give."""
        return self


class BlockingDatabase[Handle](BaseDatabase[Handle]):
    _runtime = BLOCKING


class AsyncioDatabase[Handle](BaseDatabase[Handle]):
    _runtime = ASYNCIO


@asynccontextmanager
async def borrow(database: BaseDatabase[Any], may_join_test: bool = False) -> AsyncIterator[BorrowedConnection]:
    """may_join_test is for work that a rollback undoes completely, unlike a call or the commit of an offset."""
    async with AsyncExitStack() as stack:
        with logging_in():
            borrowed = await stack.enter_async_context(database._borrow())
        if borrowed.is_in_test() and not may_join_test:
            raise Misuse(
                'idem has to commit, but a transaction is already open: '
                'test a Call, or consume, in a TransactionTestCase'
            )
        try:
            yield borrowed
        except Exception as error:
            if borrowed.is_lost():
                await borrowed.discard()
                raise_for_lost_session(error)
            elif needs_new_connection(error):
                await borrowed.discard()
            if is_stale(error):
                raise safe_to_log(Unavailable('a prepared statement was out of date: try again')) from error
            if type(error) is psycopg.errors.ReadOnlySqlTransaction:
                error.__class__ = ReadOnlySqlTransaction  # a copy would lose its diag
            raise
