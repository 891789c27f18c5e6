"""In a copy of its database, consume stays away from Kafka, where it would take the original's events."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from importlib.resources import files
from unittest.mock import AsyncMock, Mock, patch

import idem
import idem.testing
import psycopg
import pytest
from consumers import message
from databases import administer, database_name, empty_database
from idem._inbox.copies import CopyCheck
from stand_in import client_with
from support import ASYNC_DATABASE, DATABASE, async_nothing, nothing, sql, wait_until

WARNING = (
    "c reads no events: this database is a copy (clone), and would take them from the original's consumer group. "
    'If it has replaced the original, follow docs/recovery.md, or call idem_resume() if nothing was lost. '
    'For tests, see "Make a copy for tests" in docs/backups.md.'
)
STORED_IDS = 'SELECT count(*) FROM idem.inbox'


@pytest.fixture(scope='module')
def original():
    with empty_database() as name:
        administer(files('idem').joinpath('idem-plain.sql').read_bytes(), name)
        administer("SELECT inbox_apply('c', 'of the original')", name)
        yield name


@pytest.fixture(autouse=True)
def clone(original):
    with database_name() as name, patch.dict(os.environ, PGDATABASE=name):
        administer(f'CREATE DATABASE {name} TEMPLATE {original}')
        yield


@pytest.fixture(autouse=True)
def answers():
    """Gets a call for each answer of the database."""
    with (
        patch('idem._inbox.consumer.COPY_SECONDS', 0.01),
        patch.object(CopyCheck, 'note', autospec=True, side_effect=CopyCheck.note) as note,
    ):
        yield note


@contextmanager
def in_thread(consume):
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        consumer = threads.submit(consume, stop)
        try:
            yield
        finally:
            stop.set()
            consumer.result()


@contextmanager
def blocking_consumer(database=DATABASE):
    inbox = idem.Inbox('c', database, nothing)
    with in_thread(lambda stop: inbox.consume({}, ['t'], stop=stop)):
        yield inbox


@contextmanager
def async_consumer():
    async def consume(stop):
        task = asyncio.create_task(inbox.consume({}, ['t'], concurrency=3))
        await asyncio.to_thread(stop.wait)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    inbox = idem.aio.Inbox('c', ASYNC_DATABASE, async_nothing)
    with in_thread(lambda stop: asyncio.run(consume(stop))):
        yield inbox


@contextmanager
def one_message_in_kafka():
    client = client_with([message(0, 'new')])
    with (
        patch('idem._inbox.kafka.confluent.ConfluentClient', client),
        patch('idem._inbox.kafka.aio.AioClient', client),
    ):
        yield


@pytest.mark.parametrize('consumer', [blocking_consumer, async_consumer])
def test_it_creates_no_client_and_can_be_stopped(consumer, answers, caplog):
    sql("SELECT inbox_fail('c', 't', 0, 0, 'bug', 'letter', max_attempts => 1); SELECT inbox_requeue('c')")
    library = Mock(return_value=AsyncMock())
    with (
        patch('idem._inbox.kafka.confluent.Consumer', library),
        patch('idem._inbox.kafka.aio.AIOKafkaConsumer', library),
        consumer() as inbox,
    ):
        wait_until(lambda: answers.call_count >= 3 or library.called)
        assert inbox.status().state == 'waiting_in_copy'
    assert (library.called, inbox.status().state, caplog.messages) == (False, 'stopped', [WARNING])
    assert (sql(STORED_IDS), sql('SELECT state FROM idem.dead_letter')) == ([(1,)], [('requeued',)])


@pytest.mark.parametrize('consumer', [blocking_consumer, async_consumer])
@pytest.mark.parametrize('remedy', ['idem_resume()', "idem_pause(reason => 'restored from a backup')"])
def test_it_goes_on_after(remedy, consumer, caplog):
    with caplog.at_level('INFO', 'idem'), one_message_in_kafka(), consumer() as inbox:
        wait_until(lambda: inbox.status().state in ('waiting_in_copy', 'working'))
        assert sql(STORED_IDS) == [(1,)]
        sql(f'SELECT {remedy}')
        wait_until(lambda: sql(STORED_IDS) == [(2,)])
        assert inbox.status().state == 'working'
    assert caplog.messages == [WARNING, 'c goes on: this database no longer counts as a copy']


def test_outage_is_no_permission_to_start():
    def connect():
        if is_down.is_set():
            raise psycopg.OperationalError('the server is starting')
        return psycopg.connect()

    is_down = threading.Event()
    is_down.set()
    with one_message_in_kafka(), blocking_consumer(idem.Database(connect)) as inbox:
        for _ in range(2):
            wait_until(lambda: inbox.status().state == 'waiting_for_database')
            is_down.clear()
            wait_until(lambda: inbox.status().state in ('waiting_in_copy', 'working'))
            assert inbox.status().state == 'waiting_in_copy'
            is_down.set()
    assert sql(STORED_IDS) == [(1,)]


def test_loop_of_the_programs_own_does_not_ask(answers):
    sql("SELECT inbox_fail('c', 't', 0, 0, 'bug', 'letter', max_attempts => 1); SELECT inbox_requeue('c')")
    inbox = idem.Inbox('c', DATABASE, nothing)
    inbox.handle(message(1, 'new'))
    inbox.handle_requeued()
    idem.testing.deliver(inbox, 'paid')
    assert (sql(STORED_IDS), answers.called) == ([(4,)], False)
