"""idem.testing.deliver."""

import itertools
import json
from collections.abc import Coroutine
from typing import Any, overload
from uuid import uuid4

from idem._api.inbox import AsyncInbox, BaseInbox, Inbox
from idem._common.ids import Id, text_of
from idem._common.json import jsonb_of
from idem._common.runtime import BLOCKING, run_blocking
from idem._inbox.message import Message, encoded, flat
from idem._inbox.statements import Outcome
from idem._transactions.connection import borrow
from idem._transactions.transaction import Transaction

EMITTED = """
SELECT topic, key, coalesce(event_type, topic) AS event_type, aggregate_id, payload_bytes,
    CAST(payload AS text) AS json, CAST(coalesce(headers, '[]') AS text) AS headers
FROM idem.test_events() WHERE CAST(event_id AS text) = :event_id"""

offsets = itertools.count()  # a message that is held behind a dead letter needs a position of its own


@overload
def deliver(
    inbox: Inbox[Any],
    event_type: str | None = None,
    payload: object = None,
    *,
    event_id: Id | None = None,
    key: Id | None = None,
) -> Outcome: ...


@overload
def deliver(
    inbox: AsyncInbox[Any],
    event_type: str | None = None,
    payload: object = None,
    *,
    event_id: Id | None = None,
    key: Id | None = None,
) -> Coroutine[Any, Any, Outcome]: ...


def deliver(
    inbox: BaseInbox[Any],
    event_type: str | None = None,
    payload: object = None,
    *,
    event_id: Id | None = None,
    key: Id | None = None,
) -> Outcome | Coroutine[Any, Any, Outcome]:
    """Hands one event to an inbox in a test, tries it once, and raises the effect's error.

    `idem.Inbox.handle` would retry a failing effect, and then hide its error in a dead letter.  Give `deliver` either a
    type and a payload, or only the `event_id` of an event that your code has emitted in the inbox's database, which
    must be marked with `idem.mark_for_tests()`.  It works inside Django's `TestCase`.

    Args:
        inbox: An `idem.Inbox`, or an `idem.aio.Inbox`, for which you await the result.
        event_type: The type of an event to make up, such as `'order-placed'`.  Its topic is `test`.
        payload: The payload of that event.  As for `idem.emit`, it is bytes, None for a tombstone, or written as JSON.
        event_id: The id of an emitted event, as `idem.emit` returns it and the SQL function `idem.test_events()` lists
            it.  With `event_type`, it is the id of the made-up event, which by default gets a new one.
        key: The key of a made-up event, None by default.

    Returns:
        `'applied'`, `'duplicate'`, `'skipped'` for a type in `ignored_types`, or `'dead'` behind a dead letter.

    Raises:
        LookupError: No event was emitted with this `event_id`.
        TypeError: Neither `event_type` nor `event_id` is given, or `payload` or `key` without `event_type`.
        Exception: The effect's error.  Its transaction is rolled back, and no attempt or dead letter is stored.

    Example:
        ```python
        import idem.testing

        assert idem.testing.deliver(inbox, 'order-placed', {'order': 7}) == 'applied'

        with database.transaction() as db:
            event_id = idem.emit(db, 'shop.orders', 8, 'order-placed', {'order': 8})
        assert idem.testing.deliver(inbox, event_id=event_id) == 'applied'
        assert idem.testing.deliver(inbox, event_id=event_id) == 'duplicate'
        ```
    """
    if event_type is None and (event_id is None or payload is not None or key is not None):
        raise TypeError('deliver needs an event_type with its payload, or only the event_id of an emitted event')

    async def find_and_try() -> Outcome:
        if event_type is None:
            message = await emitted(inbox, str(text_of(event_id)))
        else:
            message = made_up(uuid4() if event_id is None else event_id, key, event_type, payload)
        return await inbox._steps().try_once(message)

    return run_blocking(find_and_try()) if inbox._runtime is BLOCKING else find_and_try()


async def emitted(inbox: BaseInbox[Any], event_id: str) -> Message:
    async with borrow(inbox._database, may_join_test=True) as borrowed:
        rows = await Transaction(borrowed).run(lambda transaction: transaction.query(EMITTED, event_id=event_id))
    if not rows:
        raise LookupError(
            f"no event with the id {event_id} was emitted in the inbox's database: "
            'SELECT * FROM idem.test_events() lists those that were'
        )
    (row,) = rows
    headers = headers_of(event_id, row.event_type, row.json is not None, row.aggregate_id)
    value = encoded(row.payload_bytes if row.json is None else row.json)
    return Message(
        row.topic, 0, next(offsets), encoded(event_id), encoded(row.key), value, headers + flat(json.loads(row.headers))
    )


def made_up(event_id: Id, key: Id | None, event_type: str, payload: object) -> Message:
    is_json = payload is not None and not isinstance(payload, bytes)
    value = encoded(jsonb_of(payload, 'payload') if is_json else payload)
    return Message(
        'test', 0, next(offsets), encoded(event_id), encoded(key), value, headers_of(event_id, event_type, is_json)
    )


def headers_of(event_id: Id, event_type: str, is_json: bool, subject: str | None = None) -> list[bytes | None]:
    """Those of the relay's that follow from the event alone."""
    headers = {
        'ce_id': event_id,
        'ce_type': event_type,
        'ce_subject': subject,
        'content-type': 'application/json' if is_json else None,
    }
    return flat({name: value for name, value in headers.items() if value is not None})
