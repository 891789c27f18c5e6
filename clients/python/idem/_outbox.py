"""Writing an event in the caller's transaction."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypedDict, Unpack
from uuid import UUID

import psycopg
from psycopg.types.json import Jsonb

from idem._adapters.psycopg import database
from idem._common.faults import Misuse, calling_idem
from idem._common.json import warn_if_encoded
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._common.tracing import with_trace
from idem._requests.record import Id, text_of
from idem._transactions import protocols as kinds
from idem._transactions.connection import is_session
from idem._transactions.drivers import is_idle

EMIT = """
SELECT CAST(outbox_emit(
    CAST(:topic AS text), CAST(:key AS text), CAST(:event_type AS text), CAST(:payload AS jsonb),
    CAST(:headers AS jsonb), CAST(:once_key AS text), CAST(:aggregate_type AS text), CAST(:aggregate_id AS text),
    CAST(:payload_bytes AS bytea), CAST(:ordered AS boolean)) AS text)"""

Writer = database.Connection | kinds.Session[Any] | kinds.ScopedSession[Any] | kinds.DjangoConnection
AsyncWriter = database.AsyncConnection | kinds.AsyncSession[Any] | kinds.AsyncScopedSession[Any]


class Options(TypedDict, total=False):
    """The further arguments of outbox_emit."""

    headers: Mapping[str, str | None]
    once_key: str
    aggregate_type: str
    aggregate_id: Id
    ordered: bool


def emit(db: Writer, topic: str, key: Id | None, event_type: str, payload: object, **options: Unpack[Options]) -> UUID:
    """Writes an event through a connection or a session.  Bytes are sent as they are, anything else as JSON."""
    return run_blocking(write(BLOCKING, db, topic, key, event_type, payload, **options))


async def async_emit(db: AsyncWriter, topic: str, key: Id | None, event_type: str, payload: object,
                     **options: Unpack[Options]) -> UUID:
    """Writes an event through a connection or a session.  Bytes are sent as they are, anything else as JSON."""
    return await write(ASYNCIO, db, topic, key, event_type, payload, **options)


async def write(runtime: Runtime, db: Any, topic: str, key: Id | None, event_type: str, payload: object, *,
                headers: Mapping[str, str | None] | None = None, once_key: str | None = None,
                aggregate_type: str | None = None, aggregate_id: Id | None = None, ordered: bool = False) -> UUID:
    warn_if_encoded(payload)
    if once_key is None:        # the headers are part of such an event's content, which a retry must repeat
        headers = with_trace(dict(headers or {}))
    is_json = payload is not None and not isinstance(payload, bytes)
    values: dict[str, object] = {
        'topic': topic, 'key': text_of(key), 'event_type': event_type,
        'payload': Jsonb(payload) if is_json else None, 'payload_bytes': None if is_json else payload,
        'headers': Jsonb(dict(headers)) if headers else None, 'once_key': once_key,
        'aggregate_type': aggregate_type, 'aggregate_id': text_of(aggregate_id), 'ordered': ordered,
    }
    if hasattr(db, 'ensure_connection'):    # Django's
        db.ensure_connection()
        db = db.connection
    if isinstance(db, psycopg.Connection | psycopg.AsyncConnection):
        database.require_connection(runtime, db)
        if db.autocommit and is_idle(db):
            raise Misuse('an event belongs in the transaction of its cause, but this connection has none')
        query: Callable[..., Awaitable[list[Any]]] = database.query
    elif is_session(db):
        from idem._adapters.sqlalchemy import database as sqlalchemy  # an optional dependency
        query = sqlalchemy.query
    else:
        raise Misuse(f'emit needs a psycopg connection or a SQLAlchemy session, not a {type(db).__name__}')
    with calling_idem():
        (event_id,), = await query(runtime, db, EMIT, values)
    return UUID(event_id)
