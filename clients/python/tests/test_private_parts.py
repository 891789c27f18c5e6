"""Without a private part of a library, the package logs once that a guard is off, and otherwise works."""

import asyncio
import inspect
import sys
from contextlib import contextmanager
from unittest.mock import patch

import asyncpg
import idem
import idem.sqlalchemy
import psycopg
from customers import Customer, CustomerCase, credit, debit
from idem._common.warnings import warn_once
from sqlalchemy import Connection, Pool, exc, orm, text
from sqlalchemy.dialects.postgresql.asyncpg import AsyncAdapt_asyncpg_connection
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from support import CREATED, MESSAGE, WRITE, async_nothing, nothing, payment, sql

WARN_AT_COMMIT = """
CREATE OR REPLACE FUNCTION warn() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE WARNING ''; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER warn AFTER INSERT ON noisy INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION warn()"""


def hidden(kind, name):
    """The library goes on using the attribute, but the package does not find it."""
    original = inspect.getattr_static(kind, name, None)

    class Hidden:
        def __get__(self, instance, owner):
            if sys._getframe(1).f_globals['__name__'].startswith('idem.'):
                raise AttributeError(name)
            if instance is not None and name in getattr(instance, '__dict__', ()):
                return vars(instance)[name]
            return original.__get__(instance, owner) if hasattr(original, '__get__') else original

        def __set__(self, instance, value):
            if isinstance(original, property):
                original.__set__(instance, value)
            else:
                vars(instance)[name] = value

    return patch.object(kind, name, Hidden(), create=True)


def irreplaceable(kind, name):
    """As in a class with slots, or one that is written in C."""
    return patch.object(kind, name, property(getattr(kind, name).__get__))


class MissingParts(CustomerCase):
    @contextmanager
    def logs_once(self, part):
        warn_once.cache_clear()
        with self.assertLogs('idem', 'WARNING') as logs:
            yield
        self.assertRegex('\n'.join(logs.output), rf'\A.* is off, because .*{part}.*\Z')

    def use_everything(self, database, callback):
        for _ in range(2):
            self.assertEqual(idem.once(database, 'o', 1, 'order', None, callback).status, 201)
            self.assertEqual(payment(database=database, settle=callback).run(1, 'payment', None).status, 201)
            idem.Inbox('c', database, callback).handle(MESSAGE)
        self.assertRaises(
            ZeroDivisionError,
            idem.once,
            database,
            'o',
            1,
            'failing',
            None,
            lambda *arguments: (callback(*arguments), 1 / 0),
        )

    def use_sessions(self):
        self.use_everything(idem.sqlalchemy.Database(orm.sessionmaker(self.engine)), nothing)
        sql('SELECT idem.test_reset()')
        with orm.Session(self.engine) as session:
            session.get(Customer, 1)
            self.use_everything(session, debit)
        self.assertEqual((credit(), self.engine.pool.checkedout()), (70, 0))

    def test_state_of_a_psycopg_connection(self):
        for name in 'lock', 'pgconn', 'cursor_factory':
            kind = type('Slotted', (psycopg.Connection,), {'__slots__': (name,)})
            with self.subTest(name), self.logs_once('lock and __dict__'):
                self.setUp()
                self.use_everything(idem.Database(kind.connect), lambda db, *_: db.execute(WRITE) and CREATED)
                self.assertEqual(sql('SELECT count(*) FROM effect'), [(3,)])

    def test_connections_of_a_session(self):
        with hidden(orm.SessionTransaction, '_connections'), self.logs_once('_connections'):
            self.use_sessions()

    def test_close_of_a_connection(self):
        with irreplaceable(Connection, 'close'), self.logs_once('Connection.close'):
            self.use_sessions()

    def test_connect_of_a_pool(self):
        with irreplaceable(Pool, 'connect'), self.logs_once('Pool.connect'):
            self.use_sessions()

    def test_dispatch(self):
        with hidden(Connection, 'dispatch'), self.logs_once('dispatch'):
            self.use_sessions()

    def test_hide_parameters(self):
        with hidden(exc.StatementError, 'hide_parameters'), self.logs_once('hide_parameters'):
            for _ in range(2):
                with orm.Session(self.engine) as session:
                    self.assertRaises(exc.DataError, idem.once, session, 'o', '', 'k', None, nothing)

    def pay_with_asyncpg(self, prepare=async_nothing):
        async def pay():
            engine = create_async_engine('postgresql+asyncpg://')
            database = idem.sqlalchemy.AsyncDatabase(async_sessionmaker(engine))
            for key in 'ab':
                await payment(idem.aio.Call, database, async_nothing, prepare=prepare).run(1, key, None)
            await engine.dispose()

        asyncio.run(pay())
        self.assertEqual(sql('SELECT state FROM idem.idempotency'), [('COMPLETED',)] * 2)

    def test_autocommit_of_an_adapted_connection(self):
        with hidden(AsyncAdapt_asyncpg_connection, 'autocommit'), self.logs_once('autocommit'):
            self.pay_with_asyncpg()

    def test_source_function_of_asyncpg(self):
        sql('DROP TABLE IF EXISTS noisy; CREATE TABLE noisy ();' + WARN_AT_COMMIT)

        async def prepare(session, _):
            await session.execute(text('INSERT INTO noisy DEFAULT VALUES'))

        with patch('idem._transactions.drivers.STANDBY_WAIT', 'exec_stmt_raise'):
            self.assertRaisesRegex(idem.Unavailable, 'standby may lack', self.pay_with_asyncpg, prepare)
            self.setUp()
            with hidden(asyncpg.PostgresLogMessage, 'server_source_function'), self.logs_once('source_function'):
                self.pay_with_asyncpg(prepare)
