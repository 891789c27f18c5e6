"""The transaction in which work and recover claim due calls, and what follows if it fails."""

import logging
from dataclasses import dataclass, field
from functools import partial

from idem._common.faults import Fault, classify, is_setback, name_of
from idem._requests.call import Attempt, CallSteps, attempt_of
from idem._transactions.transaction import Transaction
from idem._transactions.version import VersionCheck

log = logging.getLogger('idem')

RECORD = 'principal_id, idempotency_key, attempt, CAST(resource_id AS text), context'
CLAIM_CALLS = f"""
SELECT run, {RECORD}, CAST(bookmark AS text), copy_reason, other_namespace, xid, pid
FROM idem_claim_calls(
    CAST(:operation AS text), CAST(:namespace AS text), CAST(:timeout AS interval), CAST(:dedup_window AS interval),
    CAST(:max_calls AS integer), CAST(CAST(:bookmark AS text) AS jsonb), CAST(:newest AS boolean),
    CAST(:wait_in_copy AS boolean))"""
POSTPONE = 'SELECT idem_postpone(CAST(:principal AS text), CAST(:key AS text), CAST(:reason AS text))'


@dataclass
class Claim:
    """How far one such transaction has come, also if it has failed."""

    # After a failure, their marks may be committed.  Unless they are confirmed, make_call takes those back.
    calls: list[Attempt] = field(default_factory=list)
    deadline: float = 0
    is_confirmed: bool = False
    unknown: Attempt | None = None  # a record that may not be sent again comes alone
    is_postponed: bool = False  # its claim has failed, but the next one will not meet it
    copy_reason: str | None = None
    has_other_namespace: bool = False

    @property
    def first(self) -> Attempt | None:
        """None: no record was found."""
        return self.calls[0] if self.calls else self.unknown


class Claims:
    """work waits in a copy, and searches from a bookmark.  recover fails there, and must pass over nothing."""

    def __init__(self, steps: CallSteps) -> None:
        self.steps = steps
        self.call = steps.call
        self.version_check = VersionCheck()
        self.bookmark: str | None = None

    async def take(self, claim: Claim, max_calls: int = 1, newest: bool = False) -> None:
        try:
            async with self.steps.new_transaction() as transaction:
                await transaction.run(partial(self._take, claim, max_calls, newest))
                if claim.calls:
                    claim.is_confirmed = await self.steps.confirm(transaction.borrowed, claim.calls)
        except Exception as error:
            is_outage = classify(error) is Fault.TRANSIENT and not is_setback(error)
            if claim.unknown and not is_outage:
                claim.is_postponed = await self._postpone(claim.unknown, error)
            raise

    async def _take(self, claim: Claim, max_calls: int, newest: bool, transaction: Transaction) -> None:
        await self.version_check.require(transaction)
        claim.deadline = self.steps.deadline()
        rows = await transaction.query_identified(
            CLAIM_CALLS,
            operation=self.call.operation,
            namespace=self.call.namespace,
            timeout=self.call.timeout,
            dedup_window=self.call.dedup_window,
            max_calls=max_calls,
            bookmark=self.bookmark,
            newest=newest,
            wait_in_copy=self.steps.in_work,
        )
        last = rows[-1]
        if self.steps.in_work:
            self.bookmark = last.bookmark
        claim.copy_reason, claim.has_other_namespace = last.copy_reason, last.other_namespace
        claim.calls = [attempt_of(row) for row in rows if row.run]
        claim.unknown = attempt_of(last) if last.run is False else None
        if claim.unknown:
            await transaction.call(self.call.unknown, claim.unknown.resource_id)

    async def _postpone(self, record: Attempt, cause: Exception) -> bool:
        values = {'principal': record.principal, 'key': record.key, 'reason': name_of(cause)}
        try:
            await self.steps.transact(lambda transaction: transaction.query(POSTPONE, **values))
        except Exception as error:
            log.warning('%s %s: could not postpone it: %s', self.call.operation, record.resource_id, name_of(error))
            return False
        return True
