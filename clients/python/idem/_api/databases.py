"""Finds the adapter for what the application has passed as a database."""

from typing import Any

from idem._adapters.django import threads
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, WrongKind
from idem._transactions.connection import BaseDatabase
from idem._transactions.protocols import is_session

EXPECTED = {BLOCKING: 'a blocking Database or a Session', ASYNCIO: 'an asynchronous Database or an AsyncSession'}
ADVICE = {
    BLOCKING: 'idem.Database(pool.connection), idem.sqlalchemy.Database(sessionmaker(engine)) or '
    'idem.django.Database(), or use idem.aio for asyncio',
    ASYNCIO: 'idem.aio.Database(pool.connection) or idem.sqlalchemy.AsyncDatabase(async_sessionmaker(engine))',
}

BLOCKING.thread_cleanups.append(threads.close_connections)


def database_of(runtime: Runtime, given: object, argument: str = 'database') -> BaseDatabase[Any]:
    if is_session(given):
        from idem._adapters.sqlalchemy.database import database_for_session  # an optional dependency

        given = database_for_session(given)
    if not isinstance(given, BaseDatabase) or given._runtime is not runtime:
        raise WrongKind(f'{argument} must be {EXPECTED[runtime]}, not {type(given).__name__}: pass {ADVICE[runtime]}')
    return given
