"""emit and schedule in a SQLAlchemy session: the flush before them, and the driver that is refused."""

import asyncio

import idem
import idem.sqlalchemy
import psycopg
from customers import Customer, CustomerCase, credit, debit
from sqlalchemy import NullPool, create_engine, event, exc, orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from stacks import Flask
from support import nothing, payment, sql


def emit(session):
    return idem.emit(session, 't', 1, 'debited', {})


def schedule(session):
    return payment().schedule(session, 1, 'k')


class Flush(CustomerCase):
    def assert_row_is_locked(self):
        """So another transaction can't change it and emit in between."""
        self.assertRaises(psycopg.errors.LockNotAvailable, sql, 'SELECT FROM customer FOR UPDATE NOWAIT')

    def test_changed_row_is_locked_before_the_write(self):
        def before_statement(connection, cursor, statement, *_):
            if 'idem_write_event' in statement or 'idem_schedule' in statement:
                self.assert_row_is_locked()
                checked.append(statement)

        checked = []
        event.listen(self.engine, 'before_cursor_execute', before_statement)
        for write in emit, schedule:
            with orm.Session(self.engine, autoflush=False) as session, session.begin():
                debit(session)
                write(session)
        self.assertEqual((len(checked), credit()), (2, 80))

    def test_also_in_asyncio(self):
        async def change():
            engine = create_async_engine('postgresql+asyncpg://', poolclass=NullPool)
            async with AsyncSession(engine, autoflush=False) as session, session.begin():
                await session.run_sync(debit)
                await idem.aio.emit(session, 't', 1, 'debited', {})
                self.assert_row_is_locked()

        asyncio.run(change())

    def test_listener_of_the_flush_may_call_them(self):
        for name in 'before_flush', 'after_flush', 'after_flush_postexec':
            self.setUp()
            with orm.Session(self.engine) as session, session.begin():
                event.listen(session, name, lambda session, *_: (emit(session), schedule(session)))
                debit(session)
            stored = sql('SELECT event_type, operation FROM idem.outbox, idem.idempotency')
            self.assertEqual((stored, credit()), ([('debited', 'payment')], 90))

    def test_error_of_the_flush_is_raised(self):
        def refuse(*_):
            raise exc.InvalidRequestError('the row is not finished')

        with orm.Session(self.engine, autoflush=False) as session:
            event.listen(session, 'before_flush', refuse)
            session.add(Customer(id=2))
            self.assertRaisesRegex(exc.InvalidRequestError, 'not finished', emit, session)


class Psycopg2(CustomerCase):
    def test_it_is_refused_before_any_statement(self):
        def refused(action, *arguments):
            self.assertRaisesRegex(idem.Misuse, r'psycopg2.*postgresql\+psycopg://', action, *arguments)

        def once(session):
            idem.once(session, 'o', 1, None, b'{"card": "secret"}', nothing)

        engine, flask, statements = create_engine('postgresql+psycopg2://'), Flask('psycopg2'), []
        for one in engine, flask.engine:
            self.addCleanup(one.dispose)
            event.listen(one, 'before_cursor_execute', lambda *arguments: statements.append(arguments[2]))
        refused(idem.sqlalchemy.Database, orm.sessionmaker(engine))
        refused(idem.sqlalchemy.Database, orm.scoped_session(orm.sessionmaker(engine)))
        for action in once, emit, schedule:
            with orm.Session(engine) as session:
                refused(action, session)
            with flask.request() as session:  # it has no bind of its own
                refused(action, session)
        self.assertEqual(statements, [])
