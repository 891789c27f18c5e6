"""Scheduling and cancelling a call in the caller's transaction."""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any, Literal

from psycopg.types.json import Jsonb

from idem._common.arguments import ID, PRINCIPAL, explaining
from idem._common.faults import calling_idem, sqlstate_of
from idem._common.ids import Id, text_of
from idem._common.redaction import safe_to_log
from idem._common.warnings import warn_once
from idem._requests.call import Attempt, CallDefinition, attempt_of, check_context
from idem._transactions.protocols import Query

SCHEDULE = """
SELECT principal_id, idempotency_key, attempt, CAST(resource_id AS text), context FROM idem_schedule_call(
    CAST(:principal AS text), CAST(:key AS text), CAST(:operation AS text), CAST(:context AS jsonb),
    CAST(:delay AS interval), CAST(:due_at AS timestamptz), CAST(:retention AS interval), CAST(:namespace AS text))"""
UNSCHEDULE = 'SELECT idem_unschedule(CAST(:principal AS text), CAST(:key AS text), CAST(:operation AS text)) AS outcome'
WAITS_FOR_RECOVERY = (
    'fails with 55P03 while the database is paused as "restored from a backup", '
    'until examples/lost-calls has asked the provider about the call: see docs/recovery.md'
)

Cancellation = Literal['cancelled', 'absent', 'too_late']


async def record_call(
    query: Query,
    call: CallDefinition[Any, Any],
    principal: Id,
    key: Id,
    context: Mapping[str, Any] | None,
    delay: timedelta | datetime | None,
) -> Attempt | None:
    """None: the key has a record already."""
    check_context(context)
    if not isinstance(delay, timedelta | datetime | None):
        raise safe_to_log(TypeError('delay must be a timedelta or a datetime'))
    if isinstance(delay, datetime) and delay.utcoffset() is None:
        raise safe_to_log(ValueError('a datetime as the delay must have a time zone'))
    values: dict[str, object] = {
        'principal': text_of(principal),
        'key': text_of(key),
        'operation': call.operation,
        'context': Jsonb(dict(context or {})),
        'delay': delay if isinstance(delay, timedelta) else None,
        'due_at': delay if isinstance(delay, datetime) else None,
        'retention': call.retention,
        'namespace': call.namespace,
    }
    with calling_idem(), explaining(principal=(principal, PRINCIPAL), key=(key, ID)):
        (row,) = await query(SCHEDULE, values)
    return None if row.attempt is None else attempt_of(row)


async def remove_call(query: Query, call: CallDefinition[Any, Any], principal: Id, key: Id) -> Cancellation:
    values: dict[str, object] = {'principal': text_of(principal), 'key': text_of(key), 'operation': call.operation}
    try:
        with calling_idem(), explaining(principal=(principal, PRINCIPAL), key=(key, ID)):
            (row,) = await query(UNSCHEDULE, values)
    except Exception as error:
        if sqlstate_of(error) == '55P03' and 'restored from a backup' in str(error):
            warn_once(f'cancel of {call.operation} {WAITS_FOR_RECOVERY}')
        raise
    outcome: Cancellation = row.outcome
    return outcome
