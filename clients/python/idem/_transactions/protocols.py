"""What may stand for a database, for type checkers.  Sessions are protocols, since SQLAlchemy may be absent."""

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from idem._transactions.connection import AsyncioDatabase, BlockingDatabase


class Session[Handle](Protocol):
    def __enter__(self) -> Handle: ...
    def get_bind(self) -> object: ...


class ScopedSession[Handle](Protocol):
    def __call__(self) -> Handle: ...
    def commit(self) -> None: ...


class AsyncSession[Handle](Protocol):
    async def __aenter__(self) -> Handle: ...
    def get_bind(self) -> object: ...


class AsyncScopedSession[Handle](Protocol):
    def __call__(self) -> Handle: ...
    async def commit(self) -> None: ...


class Opened[Handle](Protocol):
    """A blocking connection of psycopg."""

    def __enter__(self) -> Handle: ...
    def fileno(self) -> int: ...


class DjangoConnection(Protocol):
    def ensure_connection(self) -> None: ...


type Query = Callable[[str, dict[str, object]], Awaitable[list[Any]]]  # in the caller's transaction
type Blocking[Handle] = BlockingDatabase[Handle] | Session[Handle] | ScopedSession[Handle]
type Asyncio[Handle] = AsyncioDatabase[Handle] | AsyncSession[Handle] | AsyncScopedSession[Handle]


def is_session(given: object) -> bool:
    """Whether it is one of SQLAlchemy, which may be absent."""
    return hasattr(given, 'get_bind')


def is_sessionmaker(given: object) -> bool:
    """Whether it is one of SQLAlchemy's own two.  A subclass might make something else than a session."""
    return type(given).__module__.startswith('sqlalchemy.') and hasattr(given, 'configure') and not is_session(given)
