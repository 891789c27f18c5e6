"""Messages, their effects, and consume with a stand-in for Kafka."""

import asyncio
import random
import time
from contextlib import asynccontextmanager, suppress
from unittest.mock import Mock, patch

import idem
from stand_in import client_with
from support import sql

STATE = """
SELECT ARRAY(SELECT ref FROM effect ORDER BY callback::integer),
    ARRAY(SELECT event_id::text FROM idem.inbox ORDER BY 1),
    ARRAY(SELECT (event_id, kafka_offset, attempts, left(error, 40))::text FROM idem.dead_letter ORDER BY 1),
    (SELECT count(*) FROM idem.inbox_attempt)"""
LETTERS = 'SELECT state FROM idem.dead_letter ORDER BY kafka_offset'


def message(offset, event_id, value='good', event_type='paid', partition=0):
    return idem.Message('t', partition, offset, event_id, None, value.encode(), {'ce_type': event_type})


def effect(db, received):
    db.execute('INSERT INTO effect SELECT gen_random_uuid(), count(*), %s FROM effect', [received.value.decode()])
    if received.value == b'malformed':
        raise ValueError
    if received.value == b'rollback':
        db.execute('ROLLBACK')


def random_messages(seed):
    draw = random.Random(seed)
    values = ['invalid', 'malformed', 'rollback', None, 'no type'] * (seed % 2) + ['good'] * 15 + ['other'] * 3
    kinds = enumerate(draw.choices(values, k=draw.randrange(12)))
    return [
        message(
            n,
            kind and f'e{draw.randrange(8)}',
            kind if kind != 'good' and kind else f'good {n}',
            {'other': 'refunded', 'no type': ''}.get(kind, 'paid'),
        )
        for n, kind in kinds
    ]


def consume(inbox, messages, until, topics=('t',), **options):
    deadline = time.monotonic() + 60
    with patch('idem._inbox.kafka.confluent.ConfluentClient', client_with(messages)):
        inbox.consume({}, topics, stop=Mock(is_set=lambda: until() or time.monotonic() > deadline), **options)
    assert until()


def effects():
    return [ref for (ref,) in sql('SELECT ref FROM effect ORDER BY callback::integer')]


def requeue(*letters):
    for offset, (topic, event_type) in enumerate(letters):
        sql(
            f"SELECT inbox_fail('c', '{topic}', 0, {offset}, 'bug', 'e{offset}', value => '{topic} {event_type}',"
            f" headers => '{{ce_type,{event_type}}}', max_attempts => 1)"
        )
    sql("SELECT inbox_requeue('c')")


@asynccontextmanager
async def consuming(inbox, messages, topic='t', **options):
    with patch('idem._inbox.kafka.aio.AioClient', client_with(messages)):
        task = asyncio.create_task(inbox.consume({}, [topic], **options))
        try:
            async with asyncio.timeout(90):
                yield task
        finally:
            if task.cancel():
                with suppress(asyncio.CancelledError):
                    await task


async def until(condition):
    while not condition():
        await asyncio.sleep(0.05)


async def write(db, received):
    await db.execute('INSERT INTO effect SELECT gen_random_uuid(), count(*), %s FROM effect', [received.value.decode()])
