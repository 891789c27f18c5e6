"""The two transactions around an external call, and the recovery of calls that were left open."""

import logging
import random
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar
from uuid import UUID

from .faults import Fault, Misuse, fault_of, name_of, sqlstate_of
from .link import Lender, Link, borrow, transaction
from .record import OWNER, Id, Mode, Request, claim, complete
from .response import TRY_AGAIN, Response, response_of
from .runtime import ASYNCIO, BLOCKING, Runtime, run_blocking

log = logging.getLogger('idem')
Result = TypeVar('Result')

PATIENCE = 60       # seconds for which transaction two is repeated
SUPERSEDED = ('ID001', 'ID002')
UUID_TEXT = re.compile('[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}', re.IGNORECASE)

RECORD = 'principal_id, idempotency_key, attempt, CAST(resource_id AS text), context'
CLAIM_STALE = f'SELECT run, {RECORD} FROM idem_claim_stale(CAST(:operation AS text), CAST(:records AS integer))'
LIST_UNKNOWN = f'SELECT {RECORD} FROM idem_list_unknown(CAST(:operation AS text))'
MARK_CALL = f'SELECT FROM idem_before_call({OWNER}, CAST(:timeout AS interval), CAST(:dedup_window AS interval))'
CONFIRM = f'SELECT FROM idem_confirm({OWNER})'
YIELD = f'SELECT * FROM idem_yield({OWNER}, CAST(:backoff AS interval))'
MARK_UNKNOWN = f'SELECT * FROM idem_mark_unknown({OWNER}, CAST(:reason AS text))'


@dataclass(frozen=True)
class Attempt:
    """principal and key are as the record has them, so they are the same in every attempt."""

    principal: str
    key: str
    number: int
    resource_id: UUID
    context: Mapping[str, Any] = field(repr=False)

    @property
    def call_key(self) -> str:
        """The key for the bank: the same in every attempt of a record."""
        return str(self.context.get('call_key') or self.resource_id)


class Answer(NamedTuple):
    """The bank's definite result, or None and the reason."""

    result: Any
    reason: str = ''


def attempt_of(row: Any) -> Attempt:
    principal = row.principal_id.lower() if UUID_TEXT.fullmatch(row.principal_id) else row.principal_id
    return Attempt(principal, row.idempotency_key, row.attempt, UUID(row.resource_id), row.context or {})


def owner(attempt: Attempt) -> dict[str, Any]:
    return {'principal': attempt.principal, 'key': attempt.key, 'attempt': attempt.number}


@dataclass(frozen=True)
class CallFlow(Generic[Result]):
    """One kind of external call.  The package's README describes the callbacks."""

    database: Lender[Any]
    operation: str
    _: KW_ONLY
    namespace: str | None
    timeout: timedelta
    dedup_window: timedelta = timedelta(0)
    backoff: timedelta = timedelta(seconds=5)
    mode: Mode = 'exact'
    retention: timedelta | None = None
    prepare: Callable[[Any, Attempt], object]
    send: Callable[[Attempt, float], object]
    respond: Callable[[Attempt, Result], Response]
    settle: Callable[[Any, Attempt, Result], object]
    unknown: Callable[[Any, UUID], object]

    _runtime: ClassVar[Runtime]

    def __post_init__(self) -> None:
        self._runtime.require_database(self.database)
        self._runtime.require_callbacks(prepare=self.prepare, send=self.send, settle=self.settle, unknown=self.unknown)
        BLOCKING.require_callbacks(respond=self.respond)

    # A request

    async def _run(self, principal: Id, key: Id | None, body: bytes | None, context: Mapping[str, Any] | None,
                   request_hash: bytes | None) -> Response:
        if context and 'call_key' in context:
            raise ValueError('call_key is reserved in context')
        request = Request(self.operation, principal, key, body, self.mode, request_hash, self.retention)
        async with borrow(self.database) as link:
            deadline = self._deadline()
            attempt = await self._claim(link, request, context)
            if isinstance(attempt, Response):
                return attempt
            confirmed = await self._confirm(link, attempt)
        answer = await self._send(attempt, confirmed, deadline)
        if response := await self._finish(attempt, answer):
            return response

        # Another attempt took over, the claim was lost, or a COMMIT that seemed lost was not.  The answer still holds.
        async def claim_again() -> Attempt | Response:
            async with borrow(self.database) as link:
                return await self._claim(link, request, context)

        again: Attempt | Response = await self._insist(claim_again, attempt, answer)
        if isinstance(again, Attempt) and (response := await self._finish(again, answer)):
            return response
        response = again if isinstance(again, Response) else TRY_AGAIN
        if answer.result is not None and response.code is not None:     # it is no replay
            self._log_loss(attempt, response.code)
        return response

    def _deadline(self) -> float:
        """Taken just before the claim, so it is never after call_deadline, whatever the two clocks show."""
        return time.monotonic() + self.timeout.total_seconds()

    async def _claim(self, link: Link, request: Request, context: Mapping[str, Any] | None) -> Attempt | Response:
        async with link.transaction():
            row = await claim(link, request, namespace=self.namespace, call_timeout=self.timeout,
                              dedup_window=self.dedup_window, context=context or {})
            if not row.run:
                if row.outcome == 'UNKNOWN' and row.changed:
                    await link.call(self.unknown, UUID(row.resource_id))
                return response_of(row)
            attempt = attempt_of(row)
            if row.outcome == 'STARTED':
                await link.call(self.prepare, attempt)
            return attempt

    # From the claim's COMMIT to the bank, and back

    async def _confirm(self, link: Link, attempt: Attempt) -> bool:
        try:
            async with link.transaction():
                await link.query(CONFIRM, **owner(attempt))
        except Exception as error:
            if sqlstate_of(error) not in ('ID001', '57014'):
                raise
            return False
        return True

    async def _send(self, attempt: Attempt, confirmed: bool, deadline: float) -> Answer:
        """The only way to the bank."""
        if not confirmed:
            return Answer(None, 'the claim was not confirmed before the call')
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            return Answer(None, 'the deadline passed before the call')
        try:
            return Answer(await self._runtime.call(self.send, attempt, remaining), 'no definite answer')
        except Misuse:
            raise
        except Exception as error:      # even after a refused connection: an earlier attempt may have charged
            return Answer(None, type(error).__name__)   # its message may quote the request

    async def _finish(self, attempt: Attempt, answer: Answer) -> Response | None:
        """Transaction two.  None: the attempt no longer owns the record, or is completed."""
        async def store() -> Response | None:
            try:
                async with transaction(self.database) as link:
                    if answer.result is None:
                        return await self._leave_open(link, attempt, answer.reason)
                    response = await BLOCKING.call(self.respond, attempt, answer.result)
                    stored = await complete(link, response, **owner(attempt))   # first: it fences stale attempts
                    await link.call(self.settle, attempt, answer.result)
                    return stored
            except Exception as error:
                if sqlstate_of(error) not in SUPERSEDED:
                    raise
                log.warning('%s %s: the attempt was superseded', self.operation, attempt.resource_id)
                return None

        response: Response | None = await self._insist(store, attempt, answer)
        return response

    async def _insist(self, step: Callable[[], Awaitable[Any]], attempt: Attempt, answer: Answer) -> Any:
        """Repeats a transaction after passing faults, if it carries a result that only this process has."""
        if answer.result is None:
            return await step()
        give_up = time.monotonic() + PATIENCE
        try:
            while True:
                try:
                    return await step()
                except Exception as error:
                    if fault_of(error) not in (Fault.PASSING, Fault.DOUBTFUL) or time.monotonic() > give_up:
                        raise
                    log.warning('%s %s: %s; trying again', self.operation, attempt.resource_id, name_of(error))
                await self._runtime.sleep(random.uniform(0.05, 0.5))
        except BaseException as error:
            self._log_loss(attempt, name_of(error))
            raise

    def _log_loss(self, attempt: Attempt, cause: str) -> None:
        log.error('%s %s: %s; the call had a definite result, which may be lost',
                  self.operation, attempt.resource_id, cause)

    async def _leave_open(self, link: Link, attempt: Attempt, reason: str) -> Response:
        log.warning('%s %s: %s', self.operation, attempt.resource_id, reason)
        if not self.dedup_window:
            return await self._mark_unknown(link, attempt, reason)
        row, = await link.query(YIELD, **owner(attempt), backoff=self.backoff)
        return response_of(row)

    async def _mark_unknown(self, link: Link, attempt: Attempt, reason: str) -> Response:
        row, = await link.query(MARK_UNKNOWN, **owner(attempt), reason=reason)
        await link.call(self.unknown, attempt.resource_id)
        return response_of(row)

    # Recovery

    async def _recover(self, limit: int) -> None:
        """It claims one record at a time, so that no lease runs out in a queue."""
        errors: list[Exception] = []
        left_stale = 0
        for _ in range(limit):
            attempt, claimed = None, False
            try:
                async with self._passing_over(left_stale), borrow(self.database) as link:
                    deadline = self._deadline()
                    async with link.transaction():
                        rows = await link.query(CLAIM_STALE, operation=self.operation, records=1)
                        if not rows:
                            break
                        attempt = attempt_of(rows[0])
                        may_call = await self._resume(link, attempt, rows[0].run)
                    claimed = True
                    confirmed = may_call and await self._confirm(link, attempt)
                if may_call:
                    await self._runtime.shielded(self._call_again(attempt, confirmed, deadline))
            except Exception as error:
                errors.append(error)
                if attempt is None:
                    break
                error.add_note(f'resource {attempt.resource_id}')
                left_stale += not claimed
        if errors:
            raise ExceptionGroup('some records could not be recovered', errors)

    def _passing_over(self, records: int) -> AbstractAsyncContextManager[None]:
        """A record whose claim was rolled back is the oldest again.  While another session locks it, it is skipped."""
        @asynccontextmanager
        async def locked() -> AsyncIterator[None]:
            async with transaction(self.database) as link:
                await link.query('SAVEPOINT passing_over')
                await link.query(CLAIM_STALE, operation=self.operation, records=records)
                yield
                await link.query('ROLLBACK TO passing_over')

        return self._runtime.aside(locked()) if records else nullcontext()

    async def _resume(self, link: Link, attempt: Attempt, run: bool) -> bool:
        """Whether the call may be repeated.  If not, the record is UNKNOWN."""
        if not run:
            await link.call(self.unknown, attempt.resource_id)
            return False
        await link.query('SAVEPOINT mark_call')
        try:
            await link.query(MARK_CALL, **owner(attempt), timeout=self.timeout, dedup_window=self.dedup_window)
        except Exception as error:
            if sqlstate_of(error) != 'ID002':
                raise
            await link.query('ROLLBACK TO mark_call')
            await self._mark_unknown(link, attempt, 'the call would end after dedup_window')
            return False
        return True

    async def _call_again(self, attempt: Attempt, confirmed: bool, deadline: float) -> None:
        await self._finish(attempt, await self._send(attempt, confirmed, deadline))

    async def _reconcile(self, ask: Callable[[Attempt], object]) -> None:
        self._runtime.require_callbacks(ask=ask)
        async with transaction(self.database) as link:
            rows = await link.query(LIST_UNKNOWN, operation=self.operation)
        errors = []
        for attempt in map(attempt_of, rows):
            try:
                if (result := await self._runtime.call(ask, attempt)) is not None:
                    await self._finish(attempt, Answer(result))
            except Exception as error:      # the oldest record must not block the others for ever
                error.add_note(f'resource {attempt.resource_id}')
                errors.append(error)
                if fault_of(error) is Fault.PASSING:
                    break                   # the database is away, and each record would wait for it
        if errors:
            raise ExceptionGroup('some UNKNOWN records could not be settled', errors)


@dataclass(frozen=True)
class Call(CallFlow[Result]):
    """One kind of external call, with plain functions as callbacks."""

    send: Callable[[Attempt, float], Result | None] = field(kw_only=True)

    _runtime = BLOCKING

    def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None, *,
            request_hash: bytes | None = None) -> Response:
        """Handles one request, with at most one call."""
        return run_blocking(self._run(principal, key, request, context, request_hash))

    def recover(self, limit: int = 100) -> None:
        """Resumes abandoned records."""
        run_blocking(self._recover(limit))

    def reconcile(self, ask: Callable[[Attempt], Result | None]) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        run_blocking(self._reconcile(ask))

    def sweep(self, limit: int = 100) -> None:
        """The name of recover in 0.3.0.  It raises only the first failure, and not in a group."""
        try:
            return self.recover(limit)
        except ExceptionGroup as errors:
            first = errors.exceptions[0]
        raise first


@dataclass(frozen=True)
class AsyncCall(CallFlow[Result]):
    """One kind of external call.  All callbacks but respond are coroutine functions."""

    send: Callable[[Attempt, float], Awaitable[Result | None]] = field(kw_only=True)

    _runtime = ASYNCIO

    async def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None,
                  *, request_hash: bytes | None = None) -> Response:
        """Handles one request, with at most one call.  If the caller is cancelled, it goes on in the background."""
        return await ASYNCIO.shielded(self._run(principal, key, request, context, request_hash))

    async def recover(self, limit: int = 100) -> None:
        """Resumes abandoned records."""
        await self._recover(limit)

    async def reconcile(self, ask: Callable[[Attempt], Awaitable[Result | None]]) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        await self._reconcile(ask)
