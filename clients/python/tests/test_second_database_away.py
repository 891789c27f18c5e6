"""A settle that reads a second database, which refuses connections for a while."""

import asyncio
import socket
from contextlib import contextmanager, suppress
from unittest.mock import AsyncMock, Mock, patch

import asyncpg
import idem
import psycopg2
import pytest
from calls import STATES, schedule, sms, working
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from support import ASYNC_DATABASE, empty_tables, payment, sql, wait_until  # noqa: F401

ADDRESSES = ['127.0.0.1', '127.0.0.2']
short_pauses = patch('idem._requests.call.LATE_RETRY_SECONDS', 0.01)


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind((ADDRESSES[0], 0))
        yield reserved.getsockname()[1]


@contextmanager
def host_with_two_addresses():
    def resolve(host, *arguments, **options):
        hosts = ADDRESSES if host == 'replica.test' else [host]
        return [found for one in hosts for found in getaddrinfo(one, *arguments, **options)]

    getaddrinfo = socket.getaddrinfo
    with patch('socket.getaddrinfo', resolve):
        yield


def psycopg2_in_sqlalchemy(port):
    create_engine(f'postgresql+psycopg2://127.0.0.1:{port}').connect()


def psycopg2_that_loses_its_connection(_):
    connection = psycopg2.connect('')
    with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as end:
        end.shutdown(socket.SHUT_RDWR)
    connection.cursor().execute('SELECT')


@short_pauses
@pytest.mark.parametrize('fail', [psycopg2_in_sqlalchemy, psycopg2_that_loses_its_connection])
def test_work_keeps_each_answer_with_psycopg2(fail, closed_port):
    def read(*_):
        if settle.call_count <= 3:
            fail(closed_port)

    send, settle = Mock(return_value='sent'), Mock(side_effect=read)
    schedule(2)
    with working(sms(send, settle=settle)):
        wait_until(lambda: send.call_count == 2)
    assert (sql(STATES), settle.call_count) == ([('COMPLETED', 2)], 5)


async def asyncpg_in_sqlalchemy(port):
    await create_async_engine(f'postgresql+asyncpg://127.0.0.1:{port}').connect()


async def asyncpg_with_two_addresses(port):
    with host_with_two_addresses():
        await asyncpg.connect(host='replica.test', port=port)


async def asyncpg_without_a_standby(_):
    await asyncpg.connect(target_session_attrs='standby')


async def asyncpg_that_loses_its_transaction(_):
    connection = await asyncpg.connect()
    async with connection.transaction():
        await connection.execute('SELECT pg_terminate_backend(pg_backend_pid())')


@short_pauses
@pytest.mark.parametrize(
    'fail',
    [asyncpg_in_sqlalchemy, asyncpg_with_two_addresses, asyncpg_without_a_standby, asyncpg_that_loses_its_transaction],
)
def test_work_keeps_each_answer_with_asyncpg(fail, closed_port):
    async def settle(*_):
        tries.append(None)
        if len(tries) <= 3:
            await fail(closed_port)

    async def work():
        task = asyncio.create_task(sms(send, idem.aio.Call, ASYNC_DATABASE, settle=settle).work())
        await asyncio.to_thread(wait_until, lambda: send.call_count == 2 or task.done())
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    send, tries = AsyncMock(return_value='sent'), []
    schedule(2)
    asyncio.run(work())
    assert (sql(STATES), len(tries)) == ([('COMPLETED', 2)], 5)


@short_pauses
def test_run_gives_up_after_its_minute(closed_port, caplog):
    settle = Mock(side_effect=lambda *_: psycopg2.connect(host='127.0.0.1', port=closed_port))
    with patch('idem._requests.call.time') as clock, pytest.raises(psycopg2.OperationalError):
        clock.monotonic = lambda: 25 * settle.call_count
        payment(settle=settle).run('p', 'k', b'{}')
    assert (settle.call_count, 'which may be lost' in caplog.text) == (3, True)


@pytest.mark.parametrize('error', [FileNotFoundError(), psycopg2.InterfaceError('cursor already closed')])
def test_mistake_is_not_repeated(error):
    settle = Mock(side_effect=error)
    with pytest.raises(type(error)):
        payment(settle=settle).run('p', 'k', b'{}')
    assert settle.call_count == 1
