"""A SQLAlchemy model, and a test case with one row of it."""

from sqlalchemy import create_engine, orm
from support import CREATED, Case, sql

ONE_CONNECTION = {'pool_size': 1, 'max_overflow': 0}


class Base(orm.DeclarativeBase):
    pass


class Customer(Base):
    __tablename__ = 'customer'

    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    credit: orm.Mapped[int]


def credit():
    return sql('SELECT credit FROM customer')[0][0]


def debit(session, *_):
    session.get(Customer, 1).credit -= 10
    return CREATED


class CustomerCase(Case):
    def setUp(self):
        super().setUp()
        sql('DROP TABLE IF EXISTS customer; CREATE TABLE customer AS SELECT 1 AS id, 100 AS credit')
        self.engine = self.new_engine(**ONE_CONNECTION)

    def new_engine(self, **options):
        engine = create_engine('postgresql+psycopg://', **options)
        self.addCleanup(engine.dispose)
        return engine
