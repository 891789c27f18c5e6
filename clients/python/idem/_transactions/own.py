"""The application's own transaction, which it opens with a Database's transaction()."""

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Any

from idem._common.faults import Misuse
from idem._common.runtime import run_blocking
from idem._transactions.connection import BaseDatabase, borrow
from idem._transactions.pool import refuse_second_connection
from idem._transactions.transaction import VERIFY, Transaction

# The setting ends with the transaction.  Unlike a query, it leaves the block free to choose an isolation level.
MARK = "SET LOCAL idem_block.open = 'on'"
VERIFY_MARK = VERIFY + ", current_setting('idem_block.open', true)"

# True while idem opens one of its own transactions through a subclass's transaction().  Those need no mark.
opened_by_idem = ContextVar('idem.opened_by_idem', default=False)


@asynccontextmanager
async def own_transaction(database: BaseDatabase[Any]) -> AsyncIterator[Any]:
    refuse_second_connection(database._source())  # before a wait for the pool, which may never end
    async with borrow(database, may_join_test=True) as borrowed:
        transaction = Transaction(borrowed)
        async with transaction.open():
            for source in borrowed.sources:  # another Database may draw on the same pool
                refuse_second_connection(source)
            borrowed.adopt_changes()
            is_marked = not opened_by_idem.get()
            if is_marked:
                await transaction.execute(MARK)
            yield borrowed.own_handle()
            await borrowed.flush()
            ((transaction.xid, _, mark),) = await borrowed.query(VERIFY_MARK, {})
            if is_marked and mark != 'on':
                raise Misuse('the block has ended the transaction: remove its COMMIT or ROLLBACK, or use a savepoint')


@contextmanager
def opening_for_idem() -> Iterator[None]:
    with opened_by_idem.set(True):
        yield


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
