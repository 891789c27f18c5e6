"""The statements that store a message's id, or the message itself."""

from collections.abc import Sequence
from typing import Literal

from idem._common.faults import name_of
from idem._inbox.backlogs import Failure
from idem._inbox.message import Message, encoded, flat
from idem._transactions.transaction import Transaction

Outcome = Literal['applied', 'duplicate', 'skipped', 'dead']

ORDERED_OUTCOMES: dict[str, Outcome] = {'new': 'applied', 'duplicate': 'duplicate', 'hold': 'dead'}
APPLY = 'SELECT ARRAY[inbox_apply(CAST(:consumer AS text), CAST(:event_id AS bytea))] AS are_new'
APPLY_MANY = 'SELECT inbox_apply_many(CAST(:consumer AS text), CAST(:event_ids AS bytea[])) AS are_new'
APPLY_ORDERED = """
SELECT inbox_apply_ordered(
    CAST(:consumer AS text), CAST(:event_ids AS bytea[]), CAST(:topics AS text[]), CAST(:keys AS bytea[])) AS answers"""
POSITION = 'CAST(:consumer AS text), CAST(:topic AS text), CAST(:partition AS integer), CAST(:offset AS bigint)'
CONTENT = 'CAST(:event_id AS bytea), CAST(:key AS bytea), CAST(:value AS bytea), CAST(:headers AS bytea[])'
HOLD = f'SELECT true AS held FROM inbox_hold({POSITION}, {CONTENT}, CAST(:mask AS text[]))'
FAIL = f"""
SELECT CAST(extract(epoch FROM retry_after) AS integer) AS seconds
FROM inbox_fail({POSITION}, CAST(:error AS text), {CONTENT}, CAST(:max_attempts AS integer), CAST(:mask AS text[]))"""


async def apply(transaction: Transaction, consumer: str, messages: list[Message]) -> list[Outcome]:
    """Stores the ids, and tells which messages are to be applied."""
    ids = [encoded(message.event_id) for message in messages]
    row, = await (transaction.query(APPLY, consumer=consumer, event_id=ids[0]) if len(ids) == 1
                  else transaction.query(APPLY_MANY, consumer=consumer, event_ids=ids))
    return ['applied' if is_new else 'duplicate' for is_new in row.are_new]


async def apply_ordered(transaction: Transaction, consumer: str, messages: list[Message],
                        mask: Sequence[str]) -> list[Outcome]:
    """Like apply, but a message whose key has an open letter becomes a held letter."""
    row, = await transaction.query(
        APPLY_ORDERED, consumer=consumer, event_ids=[encoded(message.event_id) for message in messages],
        topics=[message.topic for message in messages], keys=[encoded(message.key) for message in messages])
    for message, answer in zip(messages, row.answers, strict=True):
        if answer == 'hold':
            await transaction.query(HOLD, consumer=consumer, **values_of(message), mask=list(mask))
    return [ORDERED_OUTCOMES[answer] for answer in row.answers]


async def fail(transaction: Transaction, consumer: str, failure: Failure, mask: Sequence[str]) -> float | None:
    """Counts an attempt.  Gives the seconds until the next, or None for a dead letter."""
    message, error, max_attempts = failure
    row, = await transaction.query(
        FAIL, consumer=consumer, **values_of(message), max_attempts=max_attempts, mask=list(mask),
        error=f'{name_of(error)}: {error}'[:2000].encode('unicode_escape').decode())
    seconds: float | None = row.seconds
    return seconds


def values_of(message: Message) -> dict[str, object]:
    return {'topic': message.topic, 'partition': message.partition, 'offset': message.offset,
            'event_id': encoded(message.event_id), 'key': encoded(message.key), 'value': encoded(message.value),
            'headers': flat(message.headers)}
