"""The databases, callbacks and fixtures that most tests use."""

import time
import unittest
from datetime import timedelta
from unittest.mock import patch

import idem
import psycopg
import pytest
from databases import transaction
from idem._common.warnings import warn_once

DATABASE = idem.Database(psycopg.connect)
ASYNC_DATABASE = idem.aio.Database(psycopg.AsyncConnection.connect)
MESSAGE = idem.Message('t', 0, 0, b'id', None, b'{"card": 4111}', [])
CREATED = idem.Response(201, b'{}')
WRITE = "INSERT INTO effect VALUES (gen_random_uuid(), 'work', '')"


def sql(statement):
    with transaction() as db:
        cursor = db.execute(statement)
        return cursor.fetchall() if cursor.description else []


def watchdog_period(seconds):
    return patch('idem._transactions.watchdog.PERIOD', seconds)


def nothing(*_):
    return CREATED


async def async_nothing(*_):
    return CREATED


def payment(kind=idem.Call, database=DATABASE, others=nothing, **changes):
    callbacks = dict.fromkeys(['prepare', 'send', 'settle', 'unknown'], others) | {'respond': nothing}
    return kind(database, 'payment', namespace='test', timeout=timedelta(minutes=1), **callbacks | changes)


class Case(unittest.TestCase):
    def setUp(self):
        sql('SELECT idem.test_reset(); DELETE FROM effect')

    def assert_nothing_stored(self):
        tables = 'idem.idempotency', 'idem.inbox', 'idem.inbox_attempt', 'idem.dead_letter', 'idem.outbox', 'effect'
        self.assertEqual([table for table in tables if sql(f'SELECT 1 FROM {table}')], [])


def misspelt(*_):
    try:
        return {}['secret-amout']
    except KeyError as error:
        raise LookupError('secret') from error


@pytest.fixture(autouse=True)
def empty_tables():
    sql('SELECT idem.test_reset(); DELETE FROM effect')
    warn_once.cache_clear()


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)
