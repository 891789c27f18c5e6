"""idem.once and idem.aio.once."""

from collections.abc import Awaitable, Callable, Collection
from datetime import timedelta
from uuid import UUID

from idem._api.databases import database_of
from idem._common.ids import Id
from idem._common.runtime import ASYNCIO, BLOCKING, run_blocking
from idem._requests.record import Mode, Request, run_once
from idem._requests.response import Response
from idem._transactions.connection import Handle
from idem._transactions.protocols import Asyncio, Blocking


def once(database: Blocking[Handle], operation: str, principal: Id, key: Id | None,
         request: bytes | None, work: Callable[[Handle, UUID], Response], *,
         mode: Mode = 'exact', request_hash: bytes | None = None, also_accept: Collection[bytes] | None = None,
         retention: timedelta | None = None) -> Response:
    """Runs work(db, resource_id) once per key, in one transaction.  An exception leaves the key unused."""
    return run_blocking(run_once(
        database_of(BLOCKING, database),
        Request(operation, principal, key, request, mode, request_hash, retention, also_accept), work))


async def async_once(database: Asyncio[Handle], operation: str, principal: Id, key: Id | None,
                     request: bytes | None, work: Callable[[Handle, UUID], Awaitable[Response]], *,
                     mode: Mode = 'exact', request_hash: bytes | None = None,
                     also_accept: Collection[bytes] | None = None, retention: timedelta | None = None) -> Response:
    """Awaits work(db, resource_id) once per key, in one transaction.  An exception leaves the key unused."""
    return await run_once(
        database_of(ASYNCIO, database),
        Request(operation, principal, key, request, mode, request_hash, retention, also_accept), work)
