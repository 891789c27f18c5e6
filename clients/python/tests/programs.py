"""Each kind of database, for the fixture program."""

import asyncio
import inspect

import idem
import idem.sqlalchemy
from sqlalchemy import NullPool, create_engine, orm
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from stacks import django
from support import ASYNC_DATABASE, DATABASE, nothing, payment


def engine(driver='psycopg'):
    return create_engine(f'postgresql+{driver}://', poolclass=NullPool)


def async_engine(driver='psycopg'):
    return create_async_engine(f'postgresql+{driver}://', poolclass=NullPool)


DATABASES = {
    'psycopg': lambda: DATABASE,
    'django': lambda: django().database,
    'sqlalchemy-psycopg': lambda: idem.sqlalchemy.Database(orm.sessionmaker(engine())),
    'async-psycopg': lambda: ASYNC_DATABASE,
    'async-sqlalchemy-asyncpg': lambda: idem.sqlalchemy.AsyncDatabase(async_sessionmaker(async_engine('asyncpg'))),
}


class Program:
    """Makes the same calls with a blocking database and with an asynchronous one."""

    def __init__(self, database, is_async=False):
        self.database, self.is_async = database, is_async
        self.api = idem.aio if is_async else idem

    def callback(self, function):
        async def awaited(*arguments):
            result = function(*arguments)
            return await result if inspect.isawaitable(result) else result

        return awaited if self.is_async else function

    def finish(self, result):
        return asyncio.run(result) if self.is_async else result

    def once(self, principal=1, key='order', request=None, returns=nothing, **options):
        return self.finish(
            self.api.once(self.database, 'o', principal, key, request, self.callback(returns), **options)
        )

    def call(self, principal=1, key='payment', request=None, returns=nothing, context=None, **options):
        call = payment(self.api.Call, self.database, self.callback(nothing), respond=returns)
        return self.finish(call.run(principal, key, request, context, **options))

    def emit(self, key='k', payload=None, **options):
        self.once(returns=lambda db, _: self.api.emit(db, 't', key, 'e', payload, **options))

    def in_transaction(self, block):
        """Calls block(db) in the database's transaction().  In a callback of idem.aio, await the result."""

        async def in_asyncio():
            async with self.database.transaction() as db:
                return await self.callback(block)(db)

        if self.is_async:
            return in_asyncio()
        with self.database.transaction() as db:
            return block(db)
