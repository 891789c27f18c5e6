"""The two transactions around an external call, and the recovery of calls that were left open."""

import logging
import math
import random
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from copy import copy
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any, ClassVar, Generic, NamedTuple, Self, TypeVar
from uuid import UUID

from idem._common.faults import Fault, Misuse, fault_of, name_of, sqlstate_of
from idem._common.options import drop_default, option_of
from idem._common.redaction import ErrorHook, origin_of, pass_on
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, Value, run_blocking
from idem._requests.record import MARK_UNKNOWN, OWNER, Id, Mode, Request, claim, complete
from idem._requests.response import TRY_AGAIN, Response, response_of
from idem._transactions.connection import BaseDatabase, Link, borrow, database_of
from idem._transactions.protocols import Asyncio, Blocking, Db, WithDefaults
from idem._transactions.transaction import Transaction, query_alone, transact

log = logging.getLogger('idem')
Result = TypeVar('Result')

RETRY_SECONDS = 60      # for which transaction two is repeated
SUPERSEDED = ('ID001', 'ID002')
UUID_TEXT = re.compile('[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}', re.IGNORECASE)

RECORD = 'principal_id, idempotency_key, attempt, CAST(resource_id AS text), context'
CLAIM_STALE = f'SELECT run, {RECORD} FROM idem_claim_stale(CAST(:operation AS text), CAST(:records AS integer))'
LIST_UNKNOWN = f'SELECT {RECORD} FROM idem_list_unknown(CAST(:operation AS text))'
MARK_CALL = f'SELECT FROM idem_before_call({OWNER}, CAST(:timeout AS interval), CAST(:dedup_window AS interval))'
CONFIRM = f'SELECT FROM idem_confirm({OWNER})'
YIELD = f'SELECT * FROM idem_yield({OWNER}, CAST(:backoff AS interval))'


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


@dataclass
class Stale:
    """How far the recovery of one record has come."""

    attempt: Attempt | None = None      # None: no record was found
    deadline: float = 0
    may_call: bool = False
    claimed: bool = False


def attempt_of(row: Any) -> Attempt:
    principal = row.principal_id.lower() if UUID_TEXT.fullmatch(row.principal_id) else row.principal_id
    return Attempt(principal, row.idempotency_key, row.attempt, UUID(row.resource_id), row.context or {})


def end_of(budget: timedelta | None) -> float:
    if not isinstance(budget, timedelta | None):
        raise TypeError('budget must be a timedelta')
    return math.inf if budget is None else time.monotonic() + budget.total_seconds()


def owner(attempt: Attempt) -> dict[str, Any]:
    return {'principal': attempt.principal, 'key': attempt.key, 'attempt': attempt.number}


@dataclass(frozen=True)
class CallFlow(WithDefaults, Generic[Result, Db]):
    """One kind of external call.  The package's README describes the callbacks."""

    database: Any
    operation: str
    _: KW_ONLY
    namespace: str | None
    timeout: timedelta
    dedup_window: timedelta = timedelta(0)
    backoff: timedelta = timedelta(seconds=5)
    mode: Mode = 'exact'
    retention: timedelta | None = None
    prepare: Callable[[Db, Attempt], object]
    send: Callable[[Attempt, float], object]
    respond: Callable[[Attempt, Result], Response]
    settle: Callable[[Db, Attempt, Result], object]
    unknown: Callable[[Db, UUID], object]
    on_error: ErrorHook | None = None

    _runtime: ClassVar[Runtime]

    def __post_init__(self) -> None:
        database_of(self._runtime, self.database)
        self._runtime.require_callbacks(prepare=self.prepare, send=self.send, settle=self.settle, unknown=self.unknown)
        BLOCKING.require_callbacks(respond=self.respond, on_error=option_of(self, 'on_error'))
        drop_default(self, 'on_error')

    @property
    def _database(self) -> BaseDatabase[Any]:
        return database_of(self._runtime, self.database)

    def _on(self, database: object) -> Self:
        """This call in the caller's session, which a task of the package could not look up."""
        call = copy(self)
        object.__setattr__(call, 'database', database_of(self._runtime, database or self.database)._current())
        return call

    async def _shielded(self, flow: Coroutine[Any, Any, Value]) -> Value:
        return await self._runtime.shielded(flow, wait=self._database._belongs_to_caller())

    # A request

    async def _run(self, principal: Id, key: Id | None, body: bytes | None, context: Mapping[str, Any] | None,
                   request_hash: bytes | None) -> Response:
        if context and 'call_key' in context:
            raise ValueError('call_key is reserved in context')
        request = Request(self.operation, principal, key, body, self.mode, request_hash, self.retention)
        deadline = 0.0

        async def claim_and_prepare(transaction: Transaction) -> Attempt | Response:
            nonlocal deadline
            deadline = self._deadline()
            return await self._claim(transaction, request, context)

        async with borrow(self._database) as link:
            attempt = await Transaction(link).run(claim_and_prepare)
            if isinstance(attempt, Response):
                return attempt
            confirmed = await self._confirm(link, attempt)
        answer = await self._send(attempt, confirmed, deadline)
        if response := await self._finish(attempt, answer):
            return response

        # Another attempt took over, the claim was lost, or a COMMIT that seemed lost was not.  The answer still holds.
        again: Attempt | Response = await self._store(claim_and_prepare, attempt, answer)
        if isinstance(again, Attempt) and (response := await self._finish(again, answer)):
            return response
        response = again if isinstance(again, Response) else TRY_AGAIN
        if answer.result is not None and response.code is not None:     # it is no replay
            self._log_loss(attempt, response.code)
        return response

    def _deadline(self) -> float:
        """Taken just before the claim, so it is never after call_deadline, whatever the two clocks show."""
        return time.monotonic() + self.timeout.total_seconds()

    async def _claim(self, transaction: Transaction, request: Request,
                     context: Mapping[str, Any] | None) -> Attempt | Response:
        row = await claim(transaction, request, namespace=self.namespace, call_timeout=self.timeout,
                          dedup_window=self.dedup_window, context=context or {})
        if not row.run:
            if row.outcome == 'UNKNOWN' and row.changed:
                await transaction.call(self.unknown, UUID(row.resource_id))
            return response_of(row)
        attempt = attempt_of(row)
        if row.outcome == 'STARTED':
            transaction.adopt_changes()
            await transaction.call(self.prepare, attempt)
        return attempt

    # From the claim's COMMIT to the bank, and back

    async def _confirm(self, link: Link, attempt: Attempt) -> bool:
        try:
            await query_alone(link, CONFIRM, **owner(attempt))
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
            log.warning('%s %s: send raised %s', self.operation, attempt.resource_id, origin_of(error))
            pass_on(option_of(self, 'on_error'), error)
            return Answer(None, type(error).__name__)   # its message may quote the request

    async def _finish(self, attempt: Attempt, answer: Answer) -> Response | None:
        """Transaction two.  None: the attempt no longer owns the record, or is completed."""
        async def settle(transaction: Transaction) -> Response:
            if answer.result is None:
                return await self._leave_open(transaction, attempt, answer.reason)
            response = await BLOCKING.call(self.respond, attempt, answer.result)
            stored = await complete(transaction, response, **owner(attempt))    # first: it fences stale attempts
            transaction.adopt_changes()
            await transaction.link.expire()     # what was loaded before the call is out of date
            await transaction.call(self.settle, attempt, answer.result)
            return stored

        try:
            response: Response = await self._store(settle, attempt, answer)
            return response
        except Exception as error:
            if sqlstate_of(error) not in SUPERSEDED:
                raise
            log.warning('%s %s: the attempt was superseded', self.operation, attempt.resource_id)
            return None

    async def _store(self, body: Callable[[Transaction], Awaitable[Any]], attempt: Attempt, answer: Answer) -> Any:
        """Repeats a transaction after transient faults, if it carries a result that only this process has."""
        if answer.result is None:
            return await transact(self._database, body)
        give_up = time.monotonic() + RETRY_SECONDS
        transaction = None
        try:
            while True:
                try:
                    async with borrow(self._database) as link:
                        transaction = Transaction(link)
                        return await transaction.run(body)
                except Exception as error:
                    if fault_of(error) not in (Fault.TRANSIENT, Fault.DOUBTFUL) or time.monotonic() > give_up:
                        raise
                    log.warning('%s %s: %s; trying again', self.operation, attempt.resource_id, name_of(error))
                await self._runtime.sleep(random.uniform(0.05, 0.5))
        except BaseException as error:
            if sqlstate_of(error) not in SUPERSEDED and not (transaction and transaction.committed):
                self._log_loss(attempt, name_of(error), '\n' + origin_of(error))
            raise

    def _log_loss(self, attempt: Attempt, cause: str, origin: str = '') -> None:
        log.error('%s %s: %s; the call had a definite result, which may be lost%s',
                  self.operation, attempt.resource_id, cause, origin)

    async def _leave_open(self, transaction: Transaction, attempt: Attempt, reason: str) -> Response:
        log.warning('%s %s: %s', self.operation, attempt.resource_id, reason)
        if not self.dedup_window:
            return await self._mark_unknown(transaction, attempt, reason)
        row, = await transaction.query(YIELD, **owner(attempt), backoff=self.backoff)
        return response_of(row)

    async def _mark_unknown(self, transaction: Transaction, attempt: Attempt, reason: str) -> Response:
        row, = await transaction.query(MARK_UNKNOWN, **owner(attempt), reason=reason)
        await transaction.call(self.unknown, attempt.resource_id)
        return response_of(row)

    # Recovery

    async def _recover(self, limit: int, budget: timedelta | None) -> None:
        """It claims one record at a time, so that no lease runs out in a queue."""
        errors: list[Exception] = []
        left_stale, end = 0, end_of(budget)
        for _ in range(limit):
            stale = Stale()
            try:
                async with self._skipping(left_stale), borrow(self._database) as link:
                    await Transaction(link).run(partial(self._claim_stale, stale))
                    stale.claimed = True
                    if stale.attempt is None:
                        break
                    confirmed = stale.may_call and await self._confirm(link, stale.attempt)
                if stale.may_call:
                    await self._shielded(self._call_again(stale.attempt, confirmed, stale.deadline))
            except Exception as error:
                errors.append(error)
                if stale.attempt is None:
                    break
                error.add_note(f'resource {stale.attempt.resource_id}')
                left_stale += not stale.claimed
            if time.monotonic() >= end:
                break
        if errors:
            raise ExceptionGroup('some records could not be recovered', errors)

    def _skipping(self, records: int) -> AbstractAsyncContextManager[None]:
        """A record whose claim was rolled back is the oldest again.  While another session locks it, it is skipped."""
        @asynccontextmanager
        async def locked(database: BaseDatabase[Any]) -> AsyncIterator[None]:
            async with borrow(database) as link, (transaction := Transaction(link)).open():
                await transaction.execute('SAVEPOINT skipping')
                await transaction.query(CLAIM_STALE, operation=self.operation, records=records)
                yield
                await transaction.execute('ROLLBACK TO skipping')

        return self._runtime.aside(locked(self._database._spare())) if records else nullcontext()

    async def _claim_stale(self, stale: Stale, transaction: Transaction) -> None:
        stale.deadline = self._deadline()
        for row in await transaction.query(CLAIM_STALE, operation=self.operation, records=1):
            stale.attempt = attempt_of(row)
            stale.may_call = await self._resume(transaction, stale.attempt, row.run)

    async def _resume(self, transaction: Transaction, attempt: Attempt, run: bool) -> bool:
        """Whether the call may be repeated.  If not, the record is UNKNOWN."""
        if not run:
            await transaction.call(self.unknown, attempt.resource_id)
            return False
        await transaction.execute('SAVEPOINT mark_call')
        try:
            await transaction.query(MARK_CALL, **owner(attempt), timeout=self.timeout, dedup_window=self.dedup_window)
        except Exception as error:
            if sqlstate_of(error) != 'ID002':
                raise
            await transaction.execute('ROLLBACK TO mark_call')
            await self._mark_unknown(transaction, attempt, 'the call would end after dedup_window')
            return False
        return True

    async def _call_again(self, attempt: Attempt, confirmed: bool, deadline: float) -> None:
        await self._finish(attempt, await self._send(attempt, confirmed, deadline))

    async def _reconcile(self, ask: Callable[[Attempt], object], budget: timedelta | None) -> None:
        self._runtime.require_callbacks(ask=ask)
        end = end_of(budget)
        rows = await transact(
            self._database, lambda transaction: transaction.query(LIST_UNKNOWN, operation=self.operation))
        if budget is not None:      # or the same unanswered records would use it up each time
            random.shuffle(rows)
        errors = []
        for attempt in map(attempt_of, rows):
            try:
                if (result := await self._runtime.call(ask, attempt)) is not None:
                    await self._finish(attempt, Answer(result))
            except Exception as error:      # the oldest record must not block the others for ever
                error.add_note(f'resource {attempt.resource_id}')
                errors.append(error)
                if fault_of(error) is Fault.TRANSIENT:
                    break                   # the database is away, and each record would wait for it
            if time.monotonic() >= end:
                break
        if errors:
            raise ExceptionGroup('some UNKNOWN records could not be settled', errors)


@dataclass(frozen=True)
class Call(CallFlow[Result, Db]):
    """One kind of external call, with plain functions as callbacks."""

    database: Blocking[Db]
    send: Callable[[Attempt, float], Result | None] = field(kw_only=True)

    _runtime = BLOCKING

    def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None, *,
            request_hash: bytes | None = None, database: Blocking[Db] | None = None) -> Response:
        """Handles one request, with at most one call.  database may be the request's own session."""
        return run_blocking(self._on(database)._run(principal, key, request, context, request_hash))

    def recover(self, limit: int = 100, *, budget: timedelta | None = None) -> None:
        """Resumes abandoned records.  Once the budget is spent, it begins no other."""
        run_blocking(self._recover(limit, budget))

    def reconcile(self, ask: Callable[[Attempt], Result | None], *, budget: timedelta | None = None) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        run_blocking(self._reconcile(ask, budget))

    def sweep(self, limit: int = 100) -> None:
        """The name of recover in 0.3.0.  It raises only the first failure, and not in a group."""
        try:
            return self.recover(limit)
        except ExceptionGroup as errors:
            first = errors.exceptions[0]
        raise first


@dataclass(frozen=True)
class AsyncCall(CallFlow[Result, Db]):
    """One kind of external call.  All callbacks but respond are coroutine functions."""

    database: Asyncio[Db]
    prepare: Callable[[Db, Attempt], Awaitable[object]] = field(kw_only=True)
    send: Callable[[Attempt, float], Awaitable[Result | None]] = field(kw_only=True)
    settle: Callable[[Db, Attempt, Result], Awaitable[object]] = field(kw_only=True)
    unknown: Callable[[Db, UUID], Awaitable[object]] = field(kw_only=True)

    _runtime = ASYNCIO

    async def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None,
                  *, request_hash: bytes | None = None, database: Asyncio[Db] | None = None) -> Response:
        """Handles one request, with at most one call.  database may be the request's own session.

        If the caller is cancelled, it goes on: in the background, or in a session before the cancellation arrives.
        """
        call = self._on(database)
        return await call._shielded(call._run(principal, key, request, context, request_hash))

    async def recover(self, limit: int = 100, *, budget: timedelta | None = None) -> None:
        """Resumes abandoned records.  Once the budget is spent, it begins no other."""
        await self._on(None)._recover(limit, budget)

    async def reconcile(self, ask: Callable[[Attempt], Awaitable[Result | None]], *,
                        budget: timedelta | None = None) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        await self._reconcile(ask, budget)
