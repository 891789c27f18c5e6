"""idem.emit and idem.aio.emit."""

from collections.abc import Mapping
from functools import partial
from typing import Any, TypedDict, Unpack
from uuid import UUID

import psycopg

from idem._adapters.psycopg import database
from idem._common.faults import Misuse
from idem._common.ids import Id
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._outbox import write
from idem._transactions import protocols
from idem._transactions.drivers import is_idle

Writer = database.Connection | protocols.Session[Any] | protocols.ScopedSession[Any] | protocols.DjangoConnection
AsyncWriter = database.AsyncConnection | protocols.AsyncSession[Any] | protocols.AsyncScopedSession[Any]


class Options(TypedDict, total=False):
    """The further arguments of outbox_emit."""

    headers: Mapping[str, str | None]
    once_key: str
    aggregate_type: str
    aggregate_id: Id
    ordered: bool


def emit(db: Writer, topic: str, key: Id | None, event_type: str, payload: object, **options: Unpack[Options]) -> UUID:
    """Writes an event through a connection or a session.  Bytes are sent as they are, anything else as JSON."""
    return run_blocking(write(query_on(BLOCKING, db), topic, key, event_type, payload, **options))


async def async_emit(db: AsyncWriter, topic: str, key: Id | None, event_type: str, payload: object,
                     **options: Unpack[Options]) -> UUID:
    """Writes an event through a connection or a session.  Bytes are sent as they are, anything else as JSON."""
    return await write(query_on(ASYNCIO, db), topic, key, event_type, payload, **options)


def driver_or_session(db: Any) -> Any:
    if hasattr(db, 'ensure_connection'):    # Django's
        db.ensure_connection()
        return db.connection
    return db


def query_on(runtime: Runtime, db: Any, function: str = 'emit') -> protocols.Query:
    db = driver_or_session(db)
    if isinstance(db, psycopg.Connection | psycopg.AsyncConnection):
        database.require_connection(runtime, db)
        if db.autocommit and is_idle(db):
            raise Misuse(f'{function} belongs in the transaction of its cause, but this connection has none')
        return partial(database.query, runtime, db)
    if protocols.is_session(db):
        from idem._adapters.sqlalchemy.database import query  # an optional dependency

        return partial(query, runtime, db)
    raise Misuse(f'{function} needs a psycopg connection or a SQLAlchemy session, not a {type(db).__name__}')
