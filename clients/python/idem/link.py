"""A borrowed connection, and its transactions that really commit.  An adapter supplies the abstract methods."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager
from typing import Any, Generic, TypeVar

import psycopg

from . import drivers
from .faults import CONTENTION, Fault, fault_of, sqlstate_of
from .runtime import Runtime

Handle = TypeVar('Handle', covariant=True)

# It fails if a callback hid an error, after which COMMIT would silently roll back.
BEFORE_COMMIT = """
SELECT CAST(pg_current_xact_id_if_assigned() AS text) AS xid, set_config('client_min_messages', 'warning', true)"""


class Link(ABC):
    def __init__(self, runtime: Runtime, handle: Any, driver: Any) -> None:
        self.runtime = runtime
        self.handle = handle        # what callbacks get: a connection or a session
        self.driver = driver
        self.committing = False

    @abstractmethod
    async def query(self, sql: str, **values: object) -> list[Any]:
        """Parameters are written as :name, and JSON is given as Jsonb.  The rows are named tuples."""

    @abstractmethod
    def begin(self) -> AbstractAsyncContextManager[None]:
        """The adapter's own transaction."""

    @abstractmethod
    async def discard(self) -> None:
        """Keeps the connection from being lent again."""

    @abstractmethod
    def is_waiting(self) -> bool:
        """Whether a statement awaits the server's answer."""

    async def require_committed(self, xid: str) -> None:     # noqa: B027
        """For an ORM that may roll back without an exception."""

    def is_lost(self) -> bool:
        return drivers.is_closed(self.driver)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        self.committing = False
        xid = None
        with ExitStack() as commit:
            async with self.begin():
                yield
                (xid, _), = await self.query(BEFORE_COMMIT)
                commit.enter_context(drivers.replicated(self.driver))
                self.committing = True
        if xid:
            await self.require_committed(xid)

    async def call(self, callback: Callable[..., object], *arguments: object) -> Any:
        try:
            return await self.runtime.call(callback, self.handle, *arguments)
        except psycopg.Rollback as error:   # psycopg's transaction would swallow it
            raise RuntimeError('a callback rolled back') from error


class Lender(ABC, Generic[Handle]):
    """The base of every Database."""

    @abstractmethod
    def _link(self) -> AbstractAsyncContextManager[Link]: ...


@asynccontextmanager
async def borrow(database: Lender[Any]) -> AsyncIterator[Link]:
    async with database._link() as link:
        try:
            yield link
        except Exception as error:
            if fault_of(error) is Fault.PASSING and sqlstate_of(error) not in CONTENTION:
                await link.discard()        # the server may be a standby by now
            raise


@asynccontextmanager
async def transaction(database: Lender[Any]) -> AsyncIterator[Link]:
    async with borrow(database) as link, link.transaction():
        yield link
