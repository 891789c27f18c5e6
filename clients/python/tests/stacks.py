"""The package on each driver and ORM.  PG* name the database, which has the table effect of test/conformance."""

import os
import uuid
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from functools import cache

import idem
import psycopg

POOL_SIZE = int(os.environ.get('POOL_SIZE', 4))
INSERT = 'INSERT INTO effect VALUES (%s, %s, %s)'


class Stack:
    api = idem

    def request(self):
        """Gives the database for one request."""
        return nullcontext(self.database)


class Psycopg(Stack):
    def __init__(self):
        from psycopg_pool import ConnectionPool

        self.database = idem.Database(ConnectionPool(min_size=POOL_SIZE, open=True).connection)
        self.inbox_database = psycopg.connect

    def write(self, db, callback, ref):
        return db.execute(INSERT, [uuid.uuid4(), callback, ref])

    def execute(self, db, sql):
        return db.execute(sql)

    def roll_back(self, db):
        raise psycopg.Rollback

    @contextmanager
    def outer(self):
        with self.database.connect() as db, db.transaction(force_rollback=True):
            yield


class AsyncPsycopg(Psycopg):
    api = idem.aio

    def __init__(self):
        from psycopg_pool import AsyncConnectionPool

        self.pool = AsyncConnectionPool(min_size=POOL_SIZE, open=False)
        self.database = idem.aio.Database(self.connect)
        self.inbox_database = idem.aio.Database(psycopg.AsyncConnection.connect)

    @asynccontextmanager
    async def connect(self):
        await self.pool.open()
        async with self.pool.connection() as db:
            yield db

    async def close(self):
        await self.pool.close()

    @asynccontextmanager
    async def outer(self):
        async with self.database.connect() as db, db.transaction(force_rollback=True):
            yield


class SQLAlchemy(Stack):
    def __init__(self, driver, **options):
        from sqlalchemy import orm

        class Base(orm.DeclarativeBase):
            pass

        class Effect(Base):
            __tablename__ = 'effect'
            id: orm.Mapped[uuid.UUID] = orm.mapped_column(primary_key=True, default=uuid.uuid4)
            callback: orm.Mapped[str]
            ref: orm.Mapped[str]

        self.model = Effect
        self.open(f'postgresql+{driver}://', pool_size=POOL_SIZE, max_overflow=0, **options)
        self.inbox_database = self.database

    def open(self, url, **options):
        import idem.sqlalchemy
        from sqlalchemy import create_engine, orm

        self.engine = create_engine(url, **options)
        self.database = idem.sqlalchemy.Database(orm.sessionmaker(self.engine))

    def write(self, session, callback, ref):
        session.add(self.model(callback=callback, ref=ref))

    def execute(self, session, sql):
        from sqlalchemy import text

        return session.execute(text(sql))

    def roll_back(self, session):
        return session.rollback()

    def outer(self):
        return self.database.sessions()


class AsyncSQLAlchemy(SQLAlchemy):
    api = idem.aio

    def open(self, url, **options):
        import idem.sqlalchemy
        from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

        self.engine = create_async_engine(url, **options)
        self.database = idem.sqlalchemy.AsyncDatabase(async_sessionmaker(self.engine))

    async def close(self):
        await self.engine.dispose()


class FastAPI(AsyncSQLAlchemy):
    """Each request brings a session that has a connection already, as after Depends(current_user)."""

    @asynccontextmanager
    async def request(self):
        async with self.database.sessions() as session:
            with suppress(Exception):  # the package is to meet a database that is away
                await session.connection()
            yield session


class Flask(SQLAlchemy):
    def open(self, url, **options):
        import flask
        import flask_sqlalchemy

        self.app = flask.Flask(__name__)
        self.app.config.update(SQLALCHEMY_DATABASE_URI=url, SQLALCHEMY_ENGINE_OPTIONS=options)
        self.db = flask_sqlalchemy.SQLAlchemy(self.app)
        self.database = self.db.session
        with self.app.app_context():
            self.engine = self.db.engine

    @contextmanager
    def request(self):
        with self.app.app_context():
            yield self.database

    def write(self, _, callback, ref):
        super().write(self.db.session, callback, ref)

    def outer(self):
        return self.db.session.begin()


class Django(Stack):
    def __init__(self, **options):
        import django
        import idem.django
        from django.conf import settings

        name = os.environ.get('PGDATABASE', 'postgres')
        settings.configure(
            DATABASES={'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': name, 'OPTIONS': options}}
        )
        django.setup()
        from django.db import connection, models, transaction

        class Effect(models.Model):
            id = models.UUIDField(primary_key=True, default=uuid.uuid4)
            callback = models.TextField()
            ref = models.TextField()

            class Meta:
                app_label, db_table = 'conformance', 'effect'

        self.model, self.connection, self.transaction = Effect, connection, transaction
        self.database = self.inbox_database = idem.django.Database()

    def write(self, db, callback, ref):
        self.model.objects.create(callback=callback, ref=ref)

    def execute(self, db, sql):
        self.connection.cursor().execute(sql)

    def roll_back(self, db):
        self.transaction.set_rollback(True)

    @contextmanager
    def outer(self):
        with self.transaction.atomic():
            yield
            self.transaction.set_rollback(True)


STACKS = {
    'psycopg': Psycopg,
    'async-psycopg': AsyncPsycopg,
    'django': Django,
    'sqlalchemy-psycopg': lambda: SQLAlchemy('psycopg'),
    'async-sqlalchemy-psycopg': lambda: AsyncSQLAlchemy('psycopg'),
    'async-sqlalchemy-asyncpg': lambda: AsyncSQLAlchemy('asyncpg'),
    'flask': lambda: Flask('psycopg'),
    'async-fastapi': lambda: FastAPI('asyncpg'),
}


@cache
def django():
    """The one that all tests share, since a process can configure Django only once."""
    return Django(pool={'min_size': 2, 'max_size': 2, 'timeout': 60})
