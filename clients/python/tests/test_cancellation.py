"""A callback in asyncio awaits a task of its own that was cancelled, although nobody has cancelled the callback."""

import asyncio
from contextlib import suppress
from datetime import timedelta
from unittest.mock import AsyncMock, Mock, patch

import idem
import pytest
from calls import RECORDS, STATES, make_unknown, schedule, sms
from consumers import message
from stand_in import client_with
from support import ASYNC_DATABASE, async_nothing, empty_tables, payment, sql, wait_until  # noqa: F401


async def await_cancelled(*_):
    task = asyncio.create_task(asyncio.Event().wait())
    task.cancel()
    await task


def run_until(flow, condition):
    async def main():
        task = asyncio.create_task(flow)
        await asyncio.to_thread(wait_until, lambda: task.done() or condition())
        assert task.cancel(), 'it has ended by itself'
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())


def async_sms(**options):
    return sms(kind=idem.aio.Call, database=ASYNC_DATABASE, **{'send': async_nothing} | options)


@pytest.mark.parametrize(
    ('options', 'record'),
    [
        ({'send': await_cancelled}, ('UNKNOWN', True, 'CancelledError')),
        ({'send': await_cancelled, 'dedup_window': timedelta(days=1)}, ('IN_PROGRESS', True, 'CancelledError')),
        (
            {'settle': await_cancelled, 'dedup_window': timedelta(days=1)},
            ('IN_PROGRESS', True, 'respond or settle failed: CancelledError'),
        ),
        ({'respond': Mock(side_effect=asyncio.CancelledError)}, ('IN_PROGRESS', True, None)),
        ({'send': AsyncMock(return_value=None), 'unknown': await_cancelled}, ('IN_PROGRESS', True, None)),
    ],
)
def test_work_goes_on(options, record):
    errors = []
    schedule(2)
    run_until(async_sms(on_error=errors.append, **options).work(), lambda: len(errors) == 2)
    assert sql(RECORDS) == [record] * 2


def test_work_goes_on_after_ask():
    async def ask(attempt):
        return await await_cancelled() if attempt.key == '1' else 'receipt'

    make_unknown(2)
    run_until(async_sms().work(ask=ask), lambda: sql(STATES) == [('COMPLETED', 1), ('UNKNOWN', 1)])


@pytest.mark.parametrize('batch_size', [1, 3])
def test_consume_counts_an_attempt(batch_size):
    async def effect(db, received):
        await db.execute("INSERT INTO effect VALUES (gen_random_uuid(), 'effect', %s)", [received.offset])
        if received.offset == 0:  # this leaves Task.cancelling() at 1
            with suppress(asyncio.CancelledError):
                asyncio.current_task().cancel()
                await asyncio.Event().wait()
        if received.offset == 1:
            with suppress(ExceptionGroup):  # the group cancels the task, and takes that back
                async with asyncio.TaskGroup() as group:
                    group.create_task(AsyncMock(side_effect=KeyError)())
            await await_cancelled()

    inbox = idem.aio.Inbox('c', ASYNC_DATABASE, effect, max_attempts=1)
    with patch('idem._inbox.kafka.aio.AioClient', client_with([message(n, f'e{n}') for n in range(3)])):
        run_until(
            inbox.consume({}, ['t'], batch_size=batch_size),
            lambda: sql('SELECT ref FROM effect ORDER BY ref') == [('0',), ('2',)],
        )
    assert sql('SELECT kafka_offset, cause FROM idem.open_letters') == [(1, 'CancelledError')]


def test_cancellation_of_the_task_itself_is_no_attempt():
    async def effect(*_):
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    inbox = idem.aio.Inbox('c', ASYNC_DATABASE, effect, max_attempts=1)
    with (
        patch('idem._inbox.kafka.aio.AioClient', client_with([message(0, 'e')])),
        pytest.raises(asyncio.CancelledError),
    ):
        asyncio.run(asyncio.wait_for(inbox.consume({}, ['t']), 120))
    assert sql('SELECT count(*) FROM idem.dead_letter') == [(0,)]


@pytest.mark.parametrize(
    'flow',
    [
        lambda: idem.aio.once(ASYNC_DATABASE, 'order', 'p', 'k', None, await_cancelled),
        lambda: payment(idem.aio.Call, ASYNC_DATABASE, async_nothing, send=await_cancelled).run('p', 'k', None),
        lambda: idem.aio.Inbox('c', ASYNC_DATABASE, await_cancelled).handle(message(0, 'e')),
    ],
    ids=['once', 'run', 'handle'],
)
def test_a_caller_still_gets_it(flow):
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(flow())
