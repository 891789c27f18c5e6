"""Writing an event in the caller's transaction."""

from collections.abc import Mapping
from uuid import UUID

from psycopg.types.json import Jsonb

from idem._common.arguments import ID, explaining
from idem._common.faults import calling_idem
from idem._common.ids import Id, text_of
from idem._common.json import warn_if_encoded
from idem._common.tracing import with_trace
from idem._transactions.protocols import Query

EMIT = """
SELECT idem_write_event(
    CAST(:topic AS text), CAST(:key AS text), CAST(:event_type AS text), :payload, :headers, CAST(:once_key AS text),
    CAST(:aggregate_type AS text), CAST(:aggregate_id AS text), :payload_bytes, :ordered)"""


async def write(
    query: Query,
    topic: str,
    key: Id | None,
    event_type: str,
    payload: object,
    *,
    headers: Mapping[str, str | None] | None = None,
    once_key: str | None = None,
    aggregate_type: str | None = None,
    aggregate_id: Id | None = None,
    ordered: bool = False,
) -> UUID:
    warn_if_encoded(payload)
    if once_key is None:  # the headers are part of such an event's content, which a retry must repeat
        headers = with_trace(dict(headers or {}))
    is_json = payload is not None and not isinstance(payload, bytes)
    values: dict[str, object] = {
        'topic': topic,
        'key': text_of(key),
        'event_type': event_type,
        'payload': Jsonb(payload) if is_json else None,
        'payload_bytes': None if is_json else payload,
        'headers': Jsonb(dict(headers)) if headers else None,
        'once_key': once_key,
        'aggregate_type': aggregate_type,
        'aggregate_id': text_of(aggregate_id),
        'ordered': str(ordered),
    }
    with calling_idem(), explaining(key=(key, ID), aggregate_id=(aggregate_id, ID)):
        ((event_id,),) = await query(EMIT, values)
    return UUID(event_id)
