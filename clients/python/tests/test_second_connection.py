"""A callback that takes a second connection from psycopg's pool.  test_sessions.py has SQLAlchemy's."""

import asyncio
from contextlib import contextmanager, suppress
from functools import partial

import idem
import idem.sqlalchemy
import psycopg
import pytest
from calls import STATES, make_unknown, schedule, sms
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine, event, orm, text
from support import CREATED, DATABASE, MESSAGE, WRITE, async_nothing, empty_tables, nothing, payment, sql  # noqa: F401

REFUSAL = 'second connection.*another pool'


class Subclass(idem.Database):
    @contextmanager
    def transaction(self):
        with super().transaction() as db:
            yield db


@pytest.fixture
def pool():
    with ConnectionPool(min_size=2, max_size=3) as pool:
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


@pytest.mark.parametrize('callback', ['send', 'respond'])
def test_nested_call_may_use_the_pool_outside_its_transactions(pool, callback):
    database = idem.Database(pool.connection)
    call = payment(database=database, **{callback: writing_through(pool.connection)})
    idem.once(database, 'o', 1, 'outer', None, lambda *_: call.run(1, 'inner', None))
    assert (rows(), sql(STATES)) == (1, [('COMPLETED', 2)])


def test_nested_call_in_asyncio():
    async def request():
        async def send(*_):
            async with pool.connection() as other:
                return await other.execute(WRITE)

        async def work(*_):
            return await payment(idem.aio.Call, database, async_nothing, send=send).run(1, 'inner', None)

        async with AsyncConnectionPool(min_size=2, open=False) as pool:
            database = idem.aio.Database(pool.connection)
            await idem.aio.once(database, 'o', 1, 'outer', None, work)

    asyncio.run(request())
    assert (rows(), sql(STATES)) == (1, [('COMPLETED', 2)])


@pytest.mark.parametrize('method', ['recover', 'reconcile'])
def test_nested_recovery_may_use_the_pool(pool, method):
    database, callback = idem.Database(pool.connection), writing_through(pool.connection)
    call = sms(callback, database=database)
    if method == 'recover':
        schedule()
        nested = call.recover
    else:
        make_unknown()
        nested = partial(call.reconcile, callback)
    idem.once(database, 'o', 1, 'outer', None, lambda *_: nothing(nested()))
    assert (rows(), sql(STATES)) == (1, [('COMPLETED', 2)])


@pytest.mark.parametrize('method', ['once', 'run', 'handle'])
def test_commit_hook_of_a_nested_request_may_use_the_pool(method):
    def hook(_):
        with engine.begin() as other:
            other.execute(text(WRITE))

    def add_hook(session, *_):
        event.listen(session, 'after_commit', hook, once=True)
        return CREATED

    engine = create_engine('postgresql+psycopg://')
    database = idem.sqlalchemy.Database(orm.sessionmaker(engine))
    nested = {
        'once': lambda: idem.once(database, 'o', 1, 'inner', None, add_hook),
        'run': lambda: payment(database=database, settle=add_hook).run(1, 'inner', None),
        'handle': lambda: idem.Inbox('c', database, add_hook).handle(MESSAGE),
    }[method]
    response = idem.once(database, 'o', 1, 'outer', None, lambda *_: nothing(nested()))
    engine.dispose()
    assert (response.status, rows()) == (201, 1)


def test_refusal_holds_in_the_settle_of_a_nested_call_and_after_that_call(pool):
    database, write = idem.Database(pool.connection), writing_through(pool.connection)
    for work in (
        lambda *_: payment(database=database, settle=write).run(1, 'a', None),
        lambda *_: write(payment(database=database).run(1, 'b', None)),
    ):
        with pytest.raises(idem.Misuse, match=REFUSAL):
            idem.once(database, 'o', 1, 'outer', None, work)
    assert rows() == 0
