"""What the package needs of a database library.  An adapter supplies a Database, and its Link."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar

from idem._common.faults import Unavailable, is_stale, needs_new_connection
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, WrongKind
from idem._transactions import drivers

if TYPE_CHECKING:
    from idem._transactions.transaction import Transaction

Handle = TypeVar('Handle', covariant=True)


class Link(ABC):
    """A borrowed connection."""

    may_roll_back_silently = False      # as an ORM does after a hidden error

    def __init__(self, runtime: Runtime, driver: Any) -> None:
        self.runtime = runtime
        self.driver = driver
        self.pool: object = None        # if the adapter can watch it

    @abstractmethod
    def begin(self, transaction: 'Transaction') -> AbstractAsyncContextManager[None]:
        """The library's own transaction."""

    @abstractmethod
    def has_own_begin(self) -> bool:
        """Whether the application adds to the beginning of each transaction, as for SET LOCAL ROLE."""

    @abstractmethod
    def autocommit(self) -> AbstractAsyncContextManager[None]:
        """Saves a single statement its BEGIN and COMMIT.  Only after a transaction of this link."""

    @abstractmethod
    async def query(self, sql: str, values: dict[str, object]) -> list[Any]:
        """Parameters are written as :name, and JSON is given as Jsonb.  The rows are named tuples."""

    @abstractmethod
    def handle(self, transaction: 'Transaction') -> Any:
        """What a callback gets: a connection or a session."""

    async def flush(self) -> None:      # noqa: B027
        """Sends the writes that an ORM has deferred."""

    async def expire(self) -> None:     # noqa: B027
        """Has an ORM load its objects again, as a new session would."""

    @abstractmethod
    async def discard(self) -> None:
        """Keeps the connection from being lent again."""

    @abstractmethod
    def is_waiting(self) -> bool:
        """Whether a statement awaits the server's answer."""

    def is_lost(self) -> bool:
        return self.driver is not None and drivers.is_closed(self.driver)


class BaseDatabase(ABC, Generic[Handle]):
    _runtime: ClassVar[Runtime]

    @abstractmethod
    def _link(self) -> AbstractAsyncContextManager[Link]: ...

    def _current(self) -> 'BaseDatabase[Handle]':
        """With the session of the current request in place of a scoped one, which other tasks would not share."""
        return self

    def _belongs_to_caller(self) -> bool:
        """Whether it is a session, which the caller will close."""
        return False

    def _spare(self) -> 'BaseDatabase[Handle]':
        """For a second connection, which a single session can't give."""
        return self


class BlockingDatabase(BaseDatabase[Handle]):
    _runtime = BLOCKING


class AsyncioDatabase(BaseDatabase[Handle]):
    _runtime = ASYNCIO


def is_session(given: object) -> bool:
    """Whether it is one of SQLAlchemy, which may be absent."""
    return hasattr(given, 'get_bind')


def database_of(runtime: Runtime, given: object) -> BaseDatabase[Any]:
    if is_session(given):
        from idem._adapters.sqlalchemy import database as sqlalchemy  # an optional dependency
        given = sqlalchemy.database_of(given)
    if not isinstance(given, BaseDatabase) or given._runtime is not runtime:
        raise WrongKind('idem needs a synchronous Database or a Session, and idem.aio an idem.aio.Database or the like')
    return given


@asynccontextmanager
async def borrow(database: BaseDatabase[Any]) -> AsyncIterator[Link]:
    async with database._link() as link:
        try:
            yield link
        except Exception as error:
            if needs_new_connection(error):
                await link.discard()
            if is_stale(error):
                raise Unavailable('a prepared statement was out of date: try again') from error
            raise
