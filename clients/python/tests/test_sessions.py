"""A request's own SQLAlchemy session as the database, and callbacks that work beside their transaction."""

import asyncio
from contextlib import suppress
from datetime import timedelta
from unittest.mock import Mock

import idem
import idem.sqlalchemy
from customers import ONE_CONNECTION, Customer, CustomerCase, credit, debit
from sqlalchemy import event, orm, select, text, update
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from stacks import Flask
from support import CREATED, MESSAGE, async_nothing, nothing, payment, sql


def debit_and_flush(session):
    debit(session)
    session.flush()


def debit_in_sql(session):
    session.execute(update(Customer).values(credit=Customer.credit - 10))


class OwnSession(CustomerCase):
    def test_change_to_the_loaded_user_commits_with_the_response(self):
        def work(*_):
            customer.credit -= 10
            return CREATED

        for _ in range(2):
            with orm.Session(self.engine) as session:
                customer = session.get(Customer, 1)
                self.assertEqual(idem.once(session, 'o', customer.id, 'k', None, work).status, 201)
        self.assertEqual(credit(), 90)

    def test_earlier_changes_commit_only_with_a_request_that_runs(self):
        def request(change, key, body):
            with orm.Session(self.engine) as session:
                change(session)
                try:
                    return idem.once(session, 'o', 1, key, body, nothing).status
                except idem.BadRequest:
                    return 400
                finally:
                    session.commit()  # as many a dependency does at the end

        for number, change in enumerate([debit, debit_and_flush, debit_in_sql], 1):
            key = change.__name__
            answers = [request(change, key, body) for body in (b'1', b'1', b'2', b'{')]
            self.assertEqual((answers, credit()), ([201, 201, 409, 400], 100 - 10 * number))

    def test_nor_with_a_later_attempt_of_a_call_or_a_duplicate(self):
        call = payment(send=Mock(side_effect=[None, 'yes']), dedup_window=timedelta(days=1), backoff=timedelta(0))
        for status in 503, 201, 201:
            with orm.Session(self.engine) as session:
                debit_and_flush(session)
                self.assertEqual(call.run(1, 'k', None, database=session).status, status)
        self.assertEqual(credit(), 90)
        for _ in range(2):
            with orm.Session(self.engine) as session:
                debit(session)
                idem.Inbox('c', session, nothing).handle(MESSAGE)
        self.assertEqual(credit(), 80)

    def test_request_does_not_run_without_its_changes(self):
        with orm.Session(self.engine) as session:
            idem.once(session, 'o', 1, 'k', None, nothing)
            debit(session)
            event.listen(session, 'after_rollback', lambda _: sql('SELECT idem.test_reset()'), once=True)
            self.assertRaises(idem.Unavailable, idem.once, session, 'o', 1, 'k', None, nothing)
        self.assert_nothing_stored()

    def test_call_holds_no_connection_during_send(self):
        async def pay():
            async def send(*_):
                return f'{engine.pool.checkedout()} connections'

            engine = create_async_engine('postgresql+asyncpg://', **ONE_CONNECTION)
            session = async_scoped_session(async_sessionmaker(engine, expire_on_commit=False), asyncio.current_task)
            call = payment(
                idem.aio.Call,
                session,
                async_nothing,
                send=send,
                respond=lambda _, result: idem.Response.json(201, result),
            )
            for _ in range(2):
                customer = await session.get(Customer, 1)
                self.assertEqual((await call.run(customer.id, 'k', None)).body, b'"0 connections"')
                await session.remove()
            self.assertEqual(customer.credit, 100)  # a replay without changes has not expired it
            await engine.dispose()

        asyncio.run(pay())

    def test_settle_sees_what_others_have_written_during_the_call(self):
        def settle(session, *_):
            session.get(Customer, 1, with_for_update=True).credit -= 10

        call = payment(send=lambda *_: sql('UPDATE customer SET credit = 50') or 'yes', settle=settle)
        with orm.Session(self.engine, expire_on_commit=False) as session:
            customer = session.get(Customer, 1)
            call.run(customer.id, 'k', None, database=session)
        self.assertEqual(credit(), 40)

    def test_cancelled_request_keeps_its_session_until_the_answer_is_stored(self):
        async def pay():
            async def send(*_):
                request.cancel()
                await asyncio.sleep(0)
                request.cancel()
                return 'yes'

            async def handle():
                try:
                    async with async_sessionmaker(engine)() as session:
                        await payment(idem.aio.Call, session, async_nothing, send=send).run(1, 'k', None)
                finally:
                    states.extend(sql('SELECT state FROM idem.idempotency'))

            engine = create_async_engine('postgresql+asyncpg://')
            request = asyncio.create_task(handle())
            await asyncio.wait([request])
            await engine.dispose()
            return request.cancelled()

        states = []
        self.assertEqual((asyncio.run(pay()), states), (True, [('COMPLETED',)]))

    def test_session_that_has_used_another_bind(self):
        with orm.Session(self.engine, binds={Customer: self.new_engine()}) as session:
            debit_and_flush(session)
            self.assertRaisesRegex(RuntimeError, 'second connection', idem.once, session, 'o', 1, 'k', None, nothing)
            session.commit()
        self.assertEqual(credit(), 100)

    def test_flask(self):
        def work(*_):
            stack.write(stack.db.session, 'work', 'ref')
            idem.emit(stack.db.session, 't', 'k', 'done', {})
            return CREATED

        stack = Flask('psycopg')
        self.addCleanup(stack.engine.dispose)
        for _ in range(2):
            with stack.request():
                stack.db.session.scalar(select(Customer))
                idem.once(stack.db.session, 'o', 1, 'k', None, work)
        self.assertEqual(sql('SELECT ref, event_type FROM effect, idem.outbox'), [('ref', 'done')])

    def test_session_whose_commit_is_not_ours(self):
        def nested(session, _):
            return idem.once(session, 'o', 1, 'other', None, nothing)

        with orm.Session(self.engine) as session:
            with session.begin():
                self.assertRaisesRegex(RuntimeError, 'already open', idem.once, session, 'o', 1, 'k', None, nothing)
            session.get(Customer, 1)
            self.assertRaisesRegex(RuntimeError, 'already open', idem.once, session, 'o', 1, 'k', None, nested)
        with self.engine.connect() as connection, connection.begin() as outer:
            with orm.Session(connection, join_transaction_mode='create_savepoint') as session:
                self.assertRaisesRegex(RuntimeError, 'has joined', idem.once, session, 'o', 1, 'k', None, nothing)
            outer.rollback()
        self.assert_nothing_stored()

    def test_each_transaction_begins_in_the_way_of_the_application(self):
        sessions, begun = orm.sessionmaker(self.engine), Mock()
        event.listen(sessions, 'after_begin', begun)
        payment(database=idem.sqlalchemy.Database(sessions)).run(1, 'k', None)
        self.assertEqual(begun.call_count, 3)

    def test_single_statement_has_no_transaction_unless_the_engine_listens(self):
        def note(connection, cursor, statement, *_):
            if 'idem_confirm' in statement:
                seen.append((cursor.connection.autocommit, len(checkouts)))

        seen, checkouts = [], []
        event.listen(self.engine, 'before_cursor_execute', note)
        event.listen(self.engine, 'checkout', lambda *_: checkouts.append(1))
        with orm.Session(self.engine) as session:
            payment(database=session).run(1, 'a', None)
            self.assertEqual(seen, [(True, 1)], 'on the connection of the claim')
            event.listen(self.engine, 'begin', Mock())
            payment(database=session).run(1, 'b', None)
            self.assertFalse(seen[1][0])


class Subclass(CustomerCase):
    def test_it_may_have_its_own_constructor(self):
        class Shop(idem.sqlalchemy.Database):
            def __init__(self, engine):
                super().__init__(orm.sessionmaker(engine))

        self.assertEqual(payment(database=Shop(self.engine)).run('p', 'k', None).status, 201)


class SecondConnection(CustomerCase):
    def service(self, engine):
        def debit_by_itself(*_):
            with orm.Session(engine) as session, session.begin():
                return debit(session)

        return debit_by_itself

    def test_it_is_refused_without_waiting_for_the_pool(self):
        def hiding(*_):
            with suppress(Exception):
                self.service(self.engine)()
            return CREATED

        database = idem.sqlalchemy.Database(orm.sessionmaker(self.engine))
        for callback in self.service(self.engine), hiding:
            self.assertRaisesRegex(RuntimeError, 'second connection', idem.once, database, 'o', 1, 'k', None, callback)
            self.assertRaisesRegex(RuntimeError, 'second', idem.Inbox('c', database, callback).handle, MESSAGE)
            with orm.Session(self.engine) as session:
                self.assertRaisesRegex(RuntimeError, 'second', idem.once, session, 'o', 1, 'k', None, callback)
        self.assert_nothing_stored()
        self.assertEqual(credit(), 100)

    def test_also_in_asyncio(self):
        async def request():
            async def work(*_):
                async with sessions() as other:
                    await other.get(Customer, 1)

            engine = create_async_engine('postgresql+asyncpg://', **ONE_CONNECTION)
            sessions = async_sessionmaker(engine)
            try:
                await idem.aio.once(idem.sqlalchemy.AsyncDatabase(sessions), 'o', 1, 'k', None, work)
            finally:
                await engine.dispose()

        self.assertRaisesRegex(RuntimeError, 'second connection', asyncio.run, request())

    def test_without_strict_it_is_allowed(self):
        engine = self.new_engine()
        database = idem.sqlalchemy.Database(orm.sessionmaker(engine), strict=False)
        with self.assertNoLogs('idem'):
            idem.once(database, 'o', 1, 'k', None, self.service(engine))
        self.assertEqual(credit(), 90)

    def test_another_engine_and_a_nested_call_are_allowed(self):
        database = idem.sqlalchemy.Database(orm.sessionmaker(self.new_engine()))
        idem.once(database, 'o', 1, 'a', None, self.service(self.engine))
        idem.once(database, 'o', 1, 'b', None, lambda *_: idem.once(database, 'o', 1, 'c', None, debit))
        self.assertEqual(credit(), 80)


class Commits(CustomerCase):
    def test_commit_on_the_raw_connection(self):
        def work(session, _):
            debit_and_flush(session)
            session.connection().connection.commit()  # as after a COPY
            session.add(Customer(id=2, credit=None if fails else 0))
            return CREATED

        sql('ALTER TABLE customer ALTER credit SET NOT NULL')
        database = idem.sqlalchemy.Database(orm.sessionmaker(self.engine))
        for fails in False, True:
            self.assertRaisesRegex(RuntimeError, 'ran COMMIT', idem.once, database, 'o', 1, f'k{fails}', None, work)
            self.assertEqual(idem.once(database, 'o', 1, f'k{fails}', None, work).code, 'operation_uncertain')
        self.assertEqual(sql('SELECT credit FROM customer'), [(80,)])

    def test_hook_that_fails_after_the_commit(self):
        def with_hook(session, *_):
            event.listen(session, 'after_commit', Mock(side_effect=ValueError), once=True)
            return debit(session)

        with orm.Session(self.engine) as session, self.assertLogs('idem', 'ERROR') as logs:
            idem.Inbox('c', session, with_hook).handle(MESSAGE)
            self.assertRaises(ValueError, payment(database=session, settle=with_hook).run, 1, 'k', None)
            self.assertEqual(session.scalar(text('SELECT count(*) FROM idem.dead_letter')), 0)
        self.assertEqual((credit(), len(logs.output)), (80, 1))
        self.assertIn('applied, but a hook', logs.output[0])

    def test_answer_of_the_bank_outlasts_a_migration(self):
        async def pay():
            async def read(session, *_):
                await session.scalar(select(Customer.credit))

            async def migrate(*_):
                sql('ALTER TABLE customer ALTER credit TYPE bigint')
                return 'yes'

            engine = create_async_engine('postgresql+asyncpg://', **ONE_CONNECTION)
            database = idem.sqlalchemy.AsyncDatabase(async_sessionmaker(engine))
            response = await payment(idem.aio.Call, database, read, send=migrate).run(1, 'k', None)
            await engine.dispose()
            return response

        with self.assertLogs('idem', 'WARNING') as logs:
            self.assertEqual(asyncio.run(pay()).status, 201)
        self.assertIn('0A000; trying again', logs.output[0])
