"""A call whose callbacks also read from a second database, such as a replica, when that loses its sessions."""

import asyncio
from contextlib import suppress
from unittest.mock import Mock, patch

import idem
import idem.django
import idem.sqlalchemy
import pytest
from calls import STATES, schedule, sms, working
from django import db
from django.db import transaction
from django.test import override_settings
from psycopg.sql import SQL
from sqlalchemy import create_engine, orm, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from support import CREATED, WRITE, async_nothing, empty_tables, payment, sql, wait_until  # noqa: F401

COMPLETED = [('COMPLETED', 1)]
PID = 'SELECT pg_backend_pid()'
short_pauses = patch('idem._requests.call.LATE_RETRY_SECONDS', 0.01)


class ReadsFromReplica:
    def db_for_read(self, *_, **__):
        return 'replica'


@pytest.fixture
def replica(stack):
    settings = stack.connection.settings_dict | {'OPTIONS': {}}
    with (
        patch.dict(db.connections.settings, replica=settings),
        override_settings(DATABASE_ROUTERS=[ReadsFromReplica()]),
    ):
        yield db.connections['replica']
        db.connections['replica'].close()
        del db.connections['replica']


def terminate(pid):
    assert sql(f'SELECT pg_terminate_backend({pid}, 60000)') == [(True,)]


def cut_replica(*_):
    terminate(*db.connections['replica'].cursor().execute(PID).fetchone())
    return 'approved'


def with_two_tries(callback):
    """A third try ends the call, which would otherwise be repeated for a minute or more."""

    def limited(*arguments):
        assert mock.call_count <= 2
        return callback(*arguments)

    mock = Mock(side_effect=limited)
    return mock


def write_to_replica(stack):
    stack.model.objects.using('replica').create(callback='work')
    return CREATED


@pytest.mark.parametrize(
    'statement',
    [
        WRITE,
        f'WITH written AS (\n{WRITE} RETURNING id) TABLE written',
        f'-- a note\n /* and\n another */{WRITE}',
        SQL('{}').format(SQL(WRITE)),
        WRITE.encode(),
    ],
)
def test_write_through_another_alias_is_refused_even_if_the_error_is_caught(stack, replica, statement):
    def work(*_):
        with suppress(idem.Misuse):
            replica.cursor().execute(statement)
        return CREATED

    with pytest.raises(idem.Misuse, match='alias "replica".*using="replica".*durable=True'):
        idem.once(stack.database, 'o', 1, 'k', None, work)
    assert (sql('TABLE effect'), sql(STATES)) == ([], [])


def test_plain_atomic_block_on_that_alias_is_refused_too(stack, replica):
    with pytest.raises(idem.Misuse, match='alias "replica"'):
        idem.once(stack.database, 'o', 1, 'k', None, transaction.atomic('replica')(lambda *_: write_to_replica(stack)))
    assert sql('TABLE effect') == []


def test_durable_block_and_that_alias_as_the_database_may_write(stack, replica):
    def work(*_):
        return write_to_replica(stack)

    def nested(*_):
        return idem.once(idem.django.Database('replica'), 'o', 1, 'inner', None, work)

    idem.once(stack.database, 'o', 1, 'durable', None, transaction.atomic('replica', durable=True)(work))
    idem.once(idem.django.Database('replica'), 'o', 1, 'using', None, work)
    idem.once(stack.database, 'o', 1, 'outer', None, nested)
    assert len(sql('TABLE effect')) == 3


def test_transaction_of_another_alias_is_refused(stack, replica):
    def work(*_):
        with idem.django.Database('replica').transaction() as other:
            other.execute(WRITE)
        return CREATED

    with pytest.raises(idem.Misuse, match='alias "replica".*durable=True'):
        idem.once(stack.database, 'o', 1, 'k', None, work)
    assert sql('TABLE effect') == []


@pytest.mark.parametrize('function', ['emit', 'schedule'])
def test_event_or_call_on_another_alias_needs_a_durable_block(stack, replica, function):
    stored = 'TABLE idem.outbox' if function == 'emit' else "SELECT 1 FROM idem.idempotency WHERE operation = 'sms'"

    def work(*_):
        if function == 'emit':
            idem.emit(replica, 't', 'k', 'e', {})
        else:
            sms(Mock(), database=stack.database).schedule(replica, 'p', 'k')
        return CREATED

    with pytest.raises(idem.Misuse, match='alias "replica".*durable=True'):
        idem.once(stack.database, 'o', 1, 'k', None, transaction.atomic('replica')(work))
    assert sql(stored) == []
    idem.once(stack.database, 'o', 1, 'k', None, transaction.atomic('replica', durable=True)(work))
    assert len(sql(stored)) == 1


def test_send_of_a_nested_call_may_write_through_its_alias(stack, replica):
    call = payment(database=idem.django.Database('replica'), send=lambda *_: write_to_replica(stack))
    idem.once(stack.database, 'o', 1, 'outer', None, lambda *_: call.run(1, 'inner', None))
    assert (len(sql('TABLE effect')), sql(STATES)) == (1, [('COMPLETED', 2)])


def test_read_and_commit_hook_may_use_another_alias(stack, replica):
    def work(*_):
        replica.cursor().execute('WITH locked AS (SELECT id FROM effect FOR UPDATE) TABLE locked')
        replica.cursor().execute('-- update nothing\n' + '/* -- */ ' * 1000 + 'SELECT /**/ update FROM abs(1) update')
        transaction.on_commit(lambda: write_to_replica(stack))
        return idem.Response.json(201, stack.model.objects.count())

    assert (idem.once(stack.database, 'o', 1, 'k', None, work).body, len(sql('TABLE effect'))) == (b'0', 1)


@pytest.mark.parametrize('method', ['run', 'recover', 'work'])
def test_django_replaces_the_broken_connection_of_a_replica(stack, replica, method):
    def copy_count(connection, *_):
        stack.write(connection, 'settle', stack.model.objects.count())

    send, settle = Mock(side_effect=cut_replica), with_two_tries(copy_count)
    if method == 'run':
        payment(database=stack.database, send=send, settle=settle).run('p', 'k', b'{}')
    elif method == 'recover':
        schedule()
        sms(send, database=stack.database, settle=settle).recover()
    else:
        schedule()
        with working(sms(send, database=stack.database, settle=settle)):
            wait_until(lambda: settle.call_count >= 2)
    assert (sql(STATES), sql('SELECT ref FROM effect'), send.call_count) == (COMPLETED, [('0',)], 1)


def pay_with_a_conflict(stack, **callbacks):
    settle = Mock(side_effect=[idem.Unavailable(), None])
    payment(database=stack.database, settle=settle, **callbacks).run('p', 'k', b'{}')
    assert sql(STATES) == COMPLETED


def test_django_keeps_a_connection_that_works_at_any_age(stack, replica):
    pid = replica.cursor().execute(PID).fetchone()
    with pytest.raises(db.ProgrammingError):
        replica.cursor().execute('TABLE absent')
    pay_with_a_conflict(stack)
    assert replica.cursor().execute(PID).fetchone() == pid


def test_django_keeps_an_atomic_block(stack, replica):
    with transaction.atomic('replica'):
        replica.cursor().execute(WRITE)
        pay_with_a_conflict(stack)
    assert sql('SELECT count(*) FROM effect') == [(1,)]


@pytest.mark.parametrize('by_setting', [False, True])
def test_django_keeps_a_transaction_without_autocommit(stack, replica, by_setting):
    replica.settings_dict['AUTOCOMMIT'] = not by_setting
    transaction.set_autocommit(False, 'replica')
    replica.cursor().execute(WRITE)
    pay_with_a_conflict(stack)
    transaction.commit('replica')
    assert sql('SELECT count(*) FROM effect') == [(1,)]


def lose_transaction(*_):
    cut_replica()
    with suppress(db.OperationalError):
        db.connections['replica'].cursor().execute(WRITE)
    return 'approved'


def test_django_hides_no_lost_atomic_block(stack, replica):
    with pytest.raises(db.OperationalError), transaction.atomic('replica'):
        pay_with_a_conflict(stack, send=lose_transaction)


def test_django_hides_no_lost_transaction_without_autocommit(stack, replica):
    transaction.set_autocommit(False, 'replica')
    pay_with_a_conflict(stack, send=lose_transaction)
    with pytest.raises(db.OperationalError):
        transaction.commit('replica')


def routing_to(replica):
    class Routed(orm.Session):
        def get_bind(self, *arguments, is_read=False, **options):
            return replica if is_read else super().get_bind(*arguments, **options)

    return Routed


@short_pauses
@pytest.mark.parametrize('driver', ['psycopg', 'psycopg2'])
def test_sqlalchemy_replaces_the_broken_connection_of_a_second_engine(driver):
    def read(*_):
        with second.connect() as connection:
            return connection.scalar(text(PID))

    def send(*_):
        terminate(read())
        return 'approved'

    first, second = create_engine('postgresql+psycopg://'), create_engine(f'postgresql+{driver}://')
    settle = with_two_tries(read)
    payment(database=idem.sqlalchemy.Database(orm.sessionmaker(first)), send=send, settle=settle).run('p', 'k', b'{}')
    assert (sql(STATES), settle.call_count) == (COMPLETED, 2)
    first.dispose()
    second.dispose()


@short_pauses
@pytest.mark.parametrize('driver', ['psycopg', 'asyncpg'])
def test_async_sqlalchemy_replaces_the_broken_connection_of_a_second_engine(driver):
    async def read():
        async with second.connect() as connection:
            return await connection.scalar(text(PID))

    async def send(*_):
        await asyncio.to_thread(terminate, await read())
        return 'approved'

    async def settle(*_):
        await read()

    async def pay():
        database = idem.sqlalchemy.AsyncDatabase(async_sessionmaker(first))
        try:
            await payment(idem.aio.Call, database, async_nothing, send=send, settle=settle).run('p', 'k', b'{}')
        finally:
            await first.dispose()
            await second.dispose()

    first, second = (create_async_engine(f'postgresql+{driver}://') for _ in range(2))
    asyncio.run(pay())
    assert sql(STATES) == COMPLETED


def test_sqlalchemy_refuses_a_session_that_routes_to_a_second_engine():
    def settle(session, *_):
        session.execute(text(PID), bind_arguments={'is_read': True})

    first, second = (create_engine('postgresql+psycopg://') for _ in range(2))
    database = idem.sqlalchemy.Database(orm.sessionmaker(first, class_=routing_to(second)))
    with pytest.raises(idem.Misuse, match='remove its binds'):
        payment(database=database, settle=settle).run('p', 'k', b'{}')
    assert sql(STATES) == [('IN_PROGRESS', 1)]
    first.dispose()
    second.dispose()
