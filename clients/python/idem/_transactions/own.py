"""The application's own transaction, which it opens with a Database's transaction()."""

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from idem._common.faults import Misuse
from idem._common.runtime import run_blocking
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, borrow
from idem._transactions.pool import refuse_second_connection
from idem._transactions.transaction import Transaction


@asynccontextmanager
async def own_transaction(database: BaseDatabase[Any]) -> AsyncIterator[Any]:
    refuse_second_connection(database._source())  # before a wait for the pool, which may never end
    async with borrow(database, may_join_test=True) as borrowed:
        transaction = Transaction(borrowed)
        async with transaction.open():
            for source in borrowed.sources:  # another Database may draw on the same pool
                refuse_second_connection(source)
            borrowed.adopt_changes()
            yield borrowed.own_handle()
            await borrowed.flush()
            await transaction.verify()
            if drivers.is_idle(borrowed.driver):
                raise Misuse('a callback ended the transaction')


@contextmanager
def own_blocking_transaction(database: BaseDatabase[Any]) -> Iterator[Any]:
    manager = own_transaction(database)
    db = run_blocking(manager.__aenter__())
    try:
        yield db
    except BaseException:
        if not run_blocking(manager.__aexit__(*sys.exc_info())):
            raise
    else:
        run_blocking(manager.__aexit__(None, None, None))
