"""The method transaction() of each Database."""

from contextlib import contextmanager

import idem
import idem.django
import idem.sqlalchemy
import psycopg
import pytest
from customers import Customer, CustomerCase, credit, debit
from sqlalchemy import orm, text
from support import WRITE, empty_tables, sql  # noqa: F401

EVENTS = 'SELECT event_type FROM idem.outbox ORDER BY seq'


def emit(program, db):
    return program.api.emit(db, 't', 'k', 'placed', {})


def test_it_commits(program):
    program.finish(program.in_transaction(lambda db: emit(program, db)))
    assert sql(EVENTS) == [('placed',)]


def test_exception_rolls_it_back(program):
    def fail(db):
        emit(program, db)
        raise KeyError

    async def async_fail(db):
        await emit(program, db)
        raise KeyError

    with pytest.raises(KeyError):
        program.finish(program.in_transaction(async_fail if program.is_async else fail))
    assert sql(EVENTS) == []


def execute(program, *statements):
    def statement_for(db, statement):
        return statement if hasattr(db, 'cursor') else text(statement)

    def block(db):
        for statement in statements:
            db.execute(statement_for(db, statement))

    async def async_block(db):
        for statement in statements:
            await db.execute(statement_for(db, statement))

    program.finish(program.in_transaction(async_block if program.is_async else block))


@pytest.mark.parametrize('statements', [['COMMIT'], ['ROLLBACK', 'SELECT 1'], ['ROLLBACK AND CHAIN', WRITE]])
def test_statement_that_ends_it_is_reported(program, statements):
    with pytest.raises(idem.Misuse, match='ended the transaction'):
        execute(program, *statements)
    assert sql('TABLE effect') == []


def test_block_may_set_the_isolation_level_and_use_a_savepoint(program):
    execute(program, 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', WRITE, 'SAVEPOINT s', WRITE, 'ROLLBACK TO s')
    assert len(sql('TABLE effect')) == 1


def test_with_a_subclass_only_the_applications_block_has_a_further_statement():
    class Subclass(idem.Database):
        @contextmanager
        def transaction(self):
            with super().transaction() as db:
                yield db

    def read_mark(db, *_):
        return idem.Response.json(200, db.execute("SELECT current_setting('idem_block.open', true)").fetchone())

    database = Subclass(psycopg.connect)
    assert idem.once(database, 'o', 1, 'k', None, read_mark).body == b'[null]'
    with pytest.raises(idem.Misuse, match='ended the transaction'), database.transaction() as db:
        db.execute('ROLLBACK')


def test_it_is_refused_in_a_callback(program):
    with pytest.raises(idem.Misuse, match='use the db that the callback is given'):
        program.once(returns=lambda *_: program.in_transaction(lambda db: emit(program, db)))
    assert sql(EVENTS) == []


def test_models_of_django_write_in_it(stack):
    with pytest.raises(KeyError), stack.database.transaction() as db:
        stack.write(db, 'lost', '')
        raise KeyError
    with stack.database.transaction() as db:
        stack.write(db, 'kept', '')
    assert sql('SELECT callback FROM effect') == [('kept',)]


def test_it_joins_no_atomic_block(stack):
    with pytest.raises(idem.Misuse, match='already open'), stack.outer(), stack.database.transaction() as db:
        db.execute(WRITE)


class Sessions(CustomerCase):
    def test_it_stores_the_changes_of_a_new_session_or_of_the_callers(self):
        with idem.sqlalchemy.Database(orm.sessionmaker(self.engine)).transaction() as session:
            debit(session)
        with orm.Session(self.engine) as session:
            session.get(Customer, 1).credit -= 1
            with idem.sqlalchemy.Database(session).transaction() as db:
                debit(db)
        self.assertEqual((credit(), self.engine.pool.checkedout()), (79, 0))
