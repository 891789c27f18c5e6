"""Finds the adapter for what the application has passed as a database."""

from typing import Any

from idem._adapters.django import threads
from idem._common.runtime import BLOCKING, Runtime, WrongKind
from idem._transactions.connection import BaseDatabase
from idem._transactions.protocols import is_session

BLOCKING.thread_cleanups.append(threads.close_connections)


def database_of(runtime: Runtime, given: object) -> BaseDatabase[Any]:
    if is_session(given):
        from idem._adapters.sqlalchemy.database import database_for_session  # an optional dependency

        given = database_for_session(given)
    if not isinstance(given, BaseDatabase) or given._runtime is not runtime:
        raise WrongKind('idem needs a synchronous Database or a Session, and idem.aio an idem.aio.Database or the like')
    return given
