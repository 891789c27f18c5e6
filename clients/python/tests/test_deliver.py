"""idem.testing.deliver.  django_shop has it inside a TestCase."""

import asyncio
from decimal import Decimal
from unittest.mock import AsyncMock, Mock
from uuid import uuid4

import idem
import idem.sqlalchemy
import psycopg
import pytest
from idem.testing import deliver
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from support import ASYNC_DATABASE, DATABASE, sql

LEFT = """
SELECT (SELECT count(*) FROM effect) + (SELECT count(*) FROM idem.inbox) + (SELECT count(*) FROM idem.inbox_attempt)
    + (SELECT count(*) FROM idem.dead_letter)"""


@pytest.fixture(autouse=True)
def reset():
    sql('SELECT idem.test_reset(); DELETE FROM effect')


def emit(payload, **options):
    with DATABASE.transaction() as db:
        return idem.emit(db, 'shop.orders', 7, 'order-placed', payload, **options)


def received(*arguments, **options):
    effect = Mock()
    assert deliver(idem.Inbox('c', DATABASE, {'order-placed': effect}), *arguments, **options) == 'applied'
    return effect.call_args.args[1]


@pytest.mark.parametrize(
    ('payload', 'value', 'content_type'),
    [
        ({'amount': Decimal('4.90')}, b'{"amount": "4.90"}', b'application/json'),
        (b'\xff', b'\xff', None),
        (None, None, None),
    ],
)
def test_message_is_what_the_relay_would_send(payload, value, content_type):
    event_id = emit(payload, headers={'tenant': 'a'}, aggregate_type='order', aggregate_id=8)
    emitted, made_up = received(event_id=event_id), received('order-placed', payload, key=7)
    for message in emitted, made_up:
        assert (message.key, message.value, message.header('content-type')) == (b'7', value, content_type)
        assert message.header('ce_id') == message.event_id
    assert (emitted.topic, emitted.event_id) == ('shop.orders', str(event_id).encode())
    assert (emitted.header('tenant'), emitted.header('ce_subject')) == (b'a', b'8')


def test_outcomes():
    inbox = idem.Inbox('c', DATABASE, {'order-placed': Mock()}, ignored_types=['order-shipped'])
    assert [deliver(inbox, 'order-placed', {}) for _ in range(2)] == ['applied', 'applied']
    assert [deliver(inbox, 'order-placed', {}, event_id='a') for _ in range(2)] == ['applied', 'duplicate']
    assert deliver(inbox, 'order-shipped', {}) == 'skipped'
    with pytest.raises(ValueError, match='no effect for the type'):
        deliver(inbox, 'order-lost', {})


@pytest.mark.parametrize(
    'error', [AssertionError('a bug'), ValueError(), TimeoutError(), psycopg.errors.DeadlockDetected()]
)
def test_error_is_raised_after_one_try(error):
    def fail(db, message):
        db.execute("INSERT INTO effect VALUES (gen_random_uuid(), 'effect', 'ref')")
        raise error

    effect = Mock(side_effect=fail)
    with pytest.raises(type(error)) as raised:
        deliver(idem.Inbox('c', DATABASE, effect), 'order-placed', {})
    assert (raised.value, effect.call_count, sql(LEFT)) == (error, 1, [(0,)])


def test_asynchronous_inbox():
    engine = create_async_engine('postgresql+asyncpg://', poolclass=NullPool)
    for name, database in ('a', ASYNC_DATABASE), ('b', idem.sqlalchemy.AsyncDatabase(async_sessionmaker(engine))):
        inbox = idem.aio.Inbox(name, database, AsyncMock(side_effect=[KeyError, None]))
        event_id = emit({})
        with pytest.raises(KeyError):
            asyncio.run(deliver(inbox, event_id=event_id))
        assert asyncio.run(deliver(inbox, event_id=event_id)) == 'applied'


def test_mistakes():
    inbox = idem.Inbox('c', DATABASE, Mock())
    for event_id in uuid4(), 'no uuid':
        with pytest.raises(LookupError, match='test_events'):
            deliver(inbox, event_id=event_id)
    for options in {}, {'event_id': uuid4(), 'payload': {}}:
        with pytest.raises(TypeError, match='needs an event_type'):
            deliver(inbox, **options)
