"""A callback that takes a second connection from psycopg's pool.  test_sessions.py has SQLAlchemy's."""

import asyncio
from contextlib import contextmanager, suppress
from functools import partial

import idem
import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from support import CREATED, DATABASE, MESSAGE, WRITE, empty_tables, nothing, payment, sql  # noqa: F401

REFUSAL = 'second connection.*another pool'


class Subclass(idem.Database):
    @contextmanager
    def transaction(self):
        with super().transaction() as db:
            yield db


@pytest.fixture
def pool():
    with ConnectionPool(min_size=2) as pool:
        yield pool


def writing_through(connect):
    def callback(*_):
        with connect() as db:
            db.execute(WRITE)
        return CREATED

    return callback


def rows():
    return len(sql('TABLE effect'))


@pytest.mark.parametrize('kind', [idem.Database, Subclass])
def test_it_is_refused_without_waiting_for_the_pool(kind):
    with ConnectionPool(min_size=1) as pool:
        database = kind(partial(pool.connection, timeout=120))
        for connect in pool.connection, database.transaction:
            callback = writing_through(connect)
            with pytest.raises(idem.Misuse, match=REFUSAL):
                idem.once(database, 'o', 1, 'k', None, callback)
            with pytest.raises(idem.Misuse, match=REFUSAL):
                payment(database=database, prepare=callback).run(1, 'k', None)
            with pytest.raises(idem.Misuse, match=REFUSAL):
                idem.Inbox('c', database, callback).handle(MESSAGE)
    assert rows() == 0


def test_request_fails_even_if_the_callback_catches_the_refusal(pool):
    def work(*_):
        with suppress(idem.Misuse):
            writing_through(pool.connection)()
        return CREATED

    with pytest.raises(idem.Misuse, match=REFUSAL):
        idem.once(idem.Database(pool.connection), 'o', 1, 'k', None, work)
    assert sql('TABLE idem.idempotency') == []


def test_transaction_of_another_database_with_the_same_source(pool):
    another = idem.Database(partial(pool.connection, timeout=120))
    with pytest.raises(idem.Misuse, match=REFUSAL):
        idem.once(idem.Database(pool.connection), 'o', 1, 'k', None, writing_through(another.transaction))
    with pytest.raises(idem.Misuse, match=REFUSAL):
        idem.Inbox('c', psycopg.connect, writing_through(DATABASE.transaction)).handle(MESSAGE)
    assert rows() == 0


@pytest.mark.parametrize('strict', [True, False])
def test_in_asyncio(strict):
    async def request():
        async def work(*_):
            async with pool.connection() as other:
                await other.execute(WRITE)
            return CREATED

        async with AsyncConnectionPool(min_size=2, open=False) as pool:
            database = idem.aio.Database(pool.connection, **{} if strict else {'strict': False})
            await idem.aio.once(database, 'o', 1, 'k', None, work)

    if strict:
        with pytest.raises(idem.Misuse, match=REFUSAL):
            asyncio.run(request())
    else:
        asyncio.run(request())
    assert rows() == (0 if strict else 1)


def test_without_strict_it_is_allowed(pool, caplog):
    database = idem.Database(pool.connection, strict=False)
    for key, connect in enumerate([pool.connection, database.transaction]):
        idem.once(database, 'o', 1, key, None, writing_through(connect))
    assert (rows(), caplog.text) == (2, '')


@pytest.mark.parametrize('kind', [idem.Database, Subclass])
def test_another_pool_a_nested_request_and_send_are_allowed(pool, kind):
    database = kind(pool.connection)
    with ConnectionPool(min_size=1) as another:
        idem.once(database, 'o', 1, 'a', None, writing_through(another.connection))
    idem.once(database, 'o', 1, 'b', None, lambda *_: idem.once(database, 'o', 1, 'c', None, nothing))
    assert payment(database=database, send=writing_through(database.transaction)).run(1, 'd', None).status == 201
    assert (rows(), len(sql('TABLE idem.idempotency'))) == (2, 4)
