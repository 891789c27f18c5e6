"""What may stand for a database, for type checkers.  Sessions are protocols, since SQLAlchemy may be absent."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar

from idem._transactions.connection import AsyncioDatabase, BlockingDatabase, Handle

if TYPE_CHECKING:
    import typing_extensions

    # What callbacks get.  It is inferred from the database, and Call[Result] may leave it out.
    Db = typing_extensions.TypeVar('Db', default=Any)
else:
    Db = TypeVar('Db')


class WithDefaults:
    """Python 3.11 has no defaults of type variables, so this fills in Any at run time."""

    if not TYPE_CHECKING:

        def __class_getitem__(cls, arguments):
            given = arguments if isinstance(arguments, tuple) else (arguments,)
            return super().__class_getitem__(given + (Any,) * (len(cls.__parameters__) - len(given)))


class Session(Protocol[Handle]):
    def __enter__(self) -> Handle: ...
    def get_bind(self) -> object: ...


class ScopedSession(Protocol[Handle]):
    def __call__(self) -> Handle: ...
    def commit(self) -> None: ...


class AsyncSession(Protocol[Handle]):
    async def __aenter__(self) -> Handle: ...
    def get_bind(self) -> object: ...


class AsyncScopedSession(Protocol[Handle]):
    def __call__(self) -> Handle: ...
    async def commit(self) -> None: ...


class Opened(Protocol[Handle]):
    """A blocking connection of psycopg."""

    def __enter__(self) -> Handle: ...
    def fileno(self) -> int: ...


class DjangoConnection(Protocol):
    def ensure_connection(self) -> None: ...


Query: TypeAlias = Callable[[str, dict[str, object]], Awaitable[list[Any]]]  # in the caller's transaction
Blocking: TypeAlias = BlockingDatabase[Handle] | Session[Handle] | ScopedSession[Handle]
Asyncio: TypeAlias = AsyncioDatabase[Handle] | AsyncSession[Handle] | AsyncScopedSession[Handle]


def is_session(given: object) -> bool:
    """Whether it is one of SQLAlchemy, which may be absent."""
    return hasattr(given, 'get_bind')


def is_sessionmaker(given: object) -> bool:
    """Whether it is one of SQLAlchemy's own two.  A subclass might make something else than a session."""
    return type(given).__module__.startswith('sqlalchemy.') and hasattr(given, 'configure') and not is_session(given)
