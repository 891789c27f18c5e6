"""Moves a webhook's key from an object's id to that id with the event's kind. Read README.md before you use it."""

import hashlib
from collections.abc import Callable
from datetime import timedelta
from uuid import UUID

import idem
from psycopg.rows import tuple_row

RETENTION = timedelta(days=35)
CLAIM = "SELECT outcome, attempt FROM idem_try_insert(%s::text, %s::text, %s, 'webhook', retention => %s)"
COMPLETE = "SELECT status FROM idem_complete(%s::text, %s::text, %s, 200, '{}')"


def claim_old_key(db: idem.Connection, account: str, object_id: str, kind: str) -> str:
    """Gives the claim's outcome. An unused key is completed, so that an old instance takes this event for a repeat."""
    cursor = db.cursor(row_factory=tuple_row)
    kind_hash = hashlib.sha256(kind.encode()).digest()
    [(outcome, attempt)] = cursor.execute(CLAIM, [account, object_id, kind_hash, RETENTION]).fetchall()
    if outcome == 'STARTED':
        cursor.execute(COMPLETE, [account, object_id, attempt])
    return str(outcome)


def receive(
    database: idem.Database, account: str, object_id: str | int, kind: str, effect: Callable[[idem.Connection], object]
) -> int:
    """Takes the same arguments as the manual's `receive` did with the wrong key, and gives the HTTP status."""

    def work(db: idem.Connection, resource_id: UUID) -> idem.Response:
        match claim_old_key(db, account, str(object_id), kind):
            case 'STARTED' | 'MISMATCH':    # the old key was unused, or belongs to another kind of event
                effect(db)
            case 'REPLAY' | 'RESULT_GONE':  # this event was applied under the old key
                pass
            case _:                         # another delivery holds the old key; a 429 leaves the new one unused
                return idem.Response.json(429, {})
        return idem.Response.json(200, {})

    response = idem.once(database, 'webhook', account, f'{object_id}:{kind}', kind.encode(), work,
                         mode='raw', retention=RETENTION)
    return 200 if response.status == 200 or response.code == 'operation_result_expired' else 503
