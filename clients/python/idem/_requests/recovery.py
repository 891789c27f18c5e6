"""The recovery of calls that were left open, and the reconciliation of those whose outcome is UNKNOWN."""

import math
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any

from idem._common.faults import Fault, classify, sqlstate_of
from idem._common.redaction import safe_to_log
from idem._requests.call import Answer, Attempt, CallSteps, attempt_of, owner
from idem._requests.record import OWNER
from idem._transactions.connection import BaseDatabase, borrow
from idem._transactions.transaction import Transaction, transact

RECORD = 'principal_id, idempotency_key, attempt, CAST(resource_id AS text), context'
CLAIM_STALE = f'SELECT run, {RECORD} FROM idem_claim_stale(CAST(:operation AS text), CAST(:records AS integer))'
LIST_UNKNOWN = f'SELECT {RECORD} FROM idem_list_unknown(CAST(:operation AS text))'
MARK_CALL = f'SELECT FROM idem_before_call({OWNER}, CAST(:timeout AS interval), CAST(:dedup_window AS interval))'


@dataclass
class Stale:
    """How far the recovery of one record has come."""

    attempt: Attempt | None = None      # None: no record was found
    deadline: float = 0
    may_call: bool = False
    claimed: bool = False


def end_of(budget: timedelta | None) -> float:
    if not isinstance(budget, timedelta | None):
        raise safe_to_log(TypeError('budget must be a timedelta'))
    return math.inf if budget is None else time.monotonic() + budget.total_seconds()


class Recovery:
    def __init__(self, steps: CallSteps) -> None:
        self.steps = steps
        self.call = steps.call
        self.database = steps.database
        self.runtime = steps.runtime

    async def recover(self, limit: int, budget: timedelta | None) -> None:
        """It claims one record at a time, so that no lease runs out in a queue."""
        errors: list[Exception] = []
        left_stale, end = 0, end_of(budget)
        for _ in range(limit):
            stale = Stale()
            try:
                async with self._skipping(left_stale), borrow(self.database) as borrowed:
                    await Transaction(borrowed).run(partial(self._claim_stale, stale))
                    stale.claimed = True
                    if stale.attempt is None:
                        break
                    confirmed = stale.may_call and await self.steps.confirm(borrowed, stale.attempt)
                if stale.may_call:
                    await self.steps.shielded(self._call_again(stale.attempt, confirmed, stale.deadline))
            except Exception as error:
                errors.append(error)
                if stale.attempt is None:
                    break
                error.add_note(f'resource {stale.attempt.resource_id}')
                left_stale += not stale.claimed
            if time.monotonic() >= end:
                break
        if errors:
            raise safe_to_log(ExceptionGroup('some records could not be recovered', errors))

    def _skipping(self, records: int) -> AbstractAsyncContextManager[None]:
        """A record whose claim was rolled back is the oldest again.  While another session locks it, it is skipped."""
        @asynccontextmanager
        async def locked(database: BaseDatabase[Any]) -> AsyncIterator[None]:
            async with borrow(database) as borrowed, (transaction := Transaction(borrowed)).open():
                await transaction.execute('SAVEPOINT skipping')
                await transaction.query(CLAIM_STALE, operation=self.call.operation, records=records)
                yield
                await transaction.execute('ROLLBACK TO skipping')

        if not records:
            return nullcontext()
        return self.runtime.on_separate_thread(locked(self.database._for_second_connection()))

    async def _claim_stale(self, stale: Stale, transaction: Transaction) -> None:
        stale.deadline = self.steps.deadline()
        for row in await transaction.query(CLAIM_STALE, operation=self.call.operation, records=1):
            stale.attempt = attempt_of(row)
            stale.may_call = await self._resume(transaction, stale.attempt, row.run)

    async def _resume(self, transaction: Transaction, attempt: Attempt, run: bool) -> bool:
        """Whether the call may be repeated.  If not, the record is UNKNOWN."""
        if not run:
            await transaction.call(self.call.unknown, attempt.resource_id)
            return False
        await transaction.execute('SAVEPOINT mark_call')
        try:
            await transaction.query(MARK_CALL, **owner(attempt), timeout=self.call.timeout,
                                    dedup_window=self.call.dedup_window)
        except Exception as error:
            if sqlstate_of(error) != 'ID002':
                raise
            await transaction.execute('ROLLBACK TO mark_call')
            await self.steps.mark_unknown(transaction, attempt, 'the call would end after dedup_window')
            return False
        return True

    async def _call_again(self, attempt: Attempt, confirmed: bool, deadline: float) -> None:
        await self.steps.finish(attempt, await self.steps.send(attempt, confirmed, deadline))

    async def reconcile(self, ask: Callable[[Attempt], object], budget: timedelta | None) -> None:
        self.runtime.require_callbacks(ask=ask)
        end = end_of(budget)
        rows = await transact(
            self.database, lambda transaction: transaction.query(LIST_UNKNOWN, operation=self.call.operation))
        if budget is not None:      # or the same unanswered records would use it up each time
            random.shuffle(rows)
        errors = []
        for attempt in map(attempt_of, rows):
            try:
                if (result := await self.runtime.call(ask, attempt)) is not None:
                    await self.steps.finish(attempt, Answer(result))
            except Exception as error:      # the oldest record must not block the others for ever
                error.add_note(f'resource {attempt.resource_id}')
                errors.append(error)
                if classify(error) is Fault.TRANSIENT:
                    break                   # the database is away, and each record would wait for it
            if time.monotonic() >= end:
                break
        if errors:
            raise safe_to_log(ExceptionGroup('some UNKNOWN records could not be settled', errors))
