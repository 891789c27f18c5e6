"""The two transactions around an external call, and the recovery of calls that were left open."""

import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from typing import Any, Generic, TypeVar
from uuid import UUID

import psycopg
from psycopg.types.json import Jsonb

from .record import Connection, Database, Response, claim, complete, query, response_of, sendable

log = logging.getLogger('idem')
Result = TypeVar('Result')

SUPERSEDED = ('ID001', 'ID002')
CLAIM = """
SELECT claim.*
FROM (SELECT %s::text, %s::text, %s::text, idem_hash(%s)) AS request (namespace, principal, key, hash),
    idem_try_insert(principal, key, hash, %s, call_timeout => %s, dedup_window => %s,
        context => %s || CASE WHEN namespace IS NULL THEN '{}'
            ELSE jsonb_build_object('call_key', idem_call_key(namespace, principal, key, hash)) END) AS claim"""


@dataclass(frozen=True)
class Attempt:
    principal: str
    key: str
    number: int
    resource_id: UUID
    context: Mapping[str, Any] = field(repr=False)

    @property
    def call_key(self) -> str:
        """The key for the bank: the same in every attempt of a record."""
        return str(self.context.get('call_key') or self.resource_id)


def attempt_of(principal: str, key: str, row: Any) -> Attempt:
    return Attempt(principal, key, row.attempt, row.resource_id, row.context or {})


@dataclass(frozen=True)
class Call(Generic[Result]):
    """One kind of external call.  The package's README describes the callbacks."""

    database: Database
    operation: str
    _: KW_ONLY
    namespace: str | None
    timeout: timedelta
    dedup_window: timedelta = timedelta(0)
    backoff: timedelta = timedelta(seconds=5)
    prepare: Callable[[Connection, Attempt], object]
    send: Callable[[Attempt, float], Result | None]
    respond: Callable[[Attempt, Result], Response]
    settle: Callable[[Connection, Attempt, Result], object]
    unknown: Callable[[Connection, UUID], object]

    def run(self, principal: str, key: str | None, request: bytes,
            context: Mapping[str, Any] | None = None) -> Response:
        """Handles one request, with at most one call."""
        deadline = self._deadline()
        attempt = self._begin(principal, key, request, context)
        if isinstance(attempt, Response):
            return attempt
        result, reason = self._send(attempt, deadline)
        try:
            return self._finish(attempt, result, reason)
        except psycopg.Error as error:
            if error.sqlstate not in SUPERSEDED:
                raise
        # Another attempt took over, or the claim was lost.  What the bank said still holds.
        attempt = self._begin(principal, key, request, context)
        return attempt if isinstance(attempt, Response) else self._finish(attempt, result, reason)

    def sweep(self, limit: int = 100) -> None:
        """Resumes abandoned records.  It claims one at a time, so that no lease runs out in a queue."""
        for _ in range(limit):
            deadline = self._deadline()
            with self.database.transaction() as db:
                rows = query(db, 'SELECT * FROM idem_claim_stale(%s, 1)', self.operation)
                if not rows:
                    return
                attempt = attempt_of(rows[0].principal_id, rows[0].idempotency_key, rows[0])
                if not rows[0].run:
                    self.unknown(db, attempt.resource_id)
                    continue
                if not self._mark_call(db, attempt):
                    self._mark_unknown(db, attempt, 'the call would end after dedup_window')
                    continue
            self._finish_if_ours(attempt, *self._send(attempt, deadline))

    def reconcile(self, ask: Callable[[Attempt], Result | None]) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        with self.database.transaction() as db:
            rows = query(db, 'SELECT * FROM idem_list_unknown(%s)', self.operation)
        errors = []
        for row in rows:
            attempt = attempt_of(row.principal_id, row.idempotency_key, row)
            try:
                if (result := ask(attempt)) is not None:
                    self._finish_if_ours(attempt, result, '')
            except Exception as error:      # the oldest record must not block the others for ever
                error.add_note(f'resource {attempt.resource_id}')
                errors.append(error)
        if errors:
            raise ExceptionGroup('some UNKNOWN records could not be settled', errors)

    def _deadline(self) -> float:
        """Taken before the claim, so it is never after call_deadline, whatever the two clocks show."""
        return time.monotonic() + self.timeout.total_seconds()

    def _begin(self, principal: str, key: str | None, request: bytes,
               context: Mapping[str, Any] | None) -> Attempt | Response:
        if context and 'call_key' in context:
            raise ValueError('call_key is reserved in context')
        with self.database.transaction() as db:
            row = claim(db, CLAIM, self.namespace, principal, sendable(key), request, self.operation,
                        self.timeout, self.dedup_window, Jsonb(dict(context or {})))
            if not row.run:
                if row.outcome == 'UNKNOWN' and row.changed:
                    self.unknown(db, row.resource_id)
                return response_of(row)
            assert key is not None      # the claim refuses that
            attempt = attempt_of(principal, key, row)
            if row.outcome == 'STARTED':
                self.prepare(db, attempt)
            return attempt

    def _mark_call(self, db: Connection, attempt: Attempt) -> bool:
        try:
            with db.transaction():
                query(db, 'SELECT idem_before_call(%s, %s, %s, %s, %s)',
                      attempt.principal, attempt.key, attempt.number, self.timeout, self.dedup_window)
        except psycopg.Error as error:
            if error.sqlstate != 'ID002':
                raise
            return False
        return True

    def _send(self, attempt: Attempt, deadline: float) -> tuple[Result | None, str]:
        """The only way from COMMIT to the bank.  Returns the result, or None and the reason."""
        try:
            with self.database.transaction() as db:
                query(db, 'SELECT idem_confirm(%s, %s, %s)', attempt.principal, attempt.key, attempt.number)
        except psycopg.Error as error:
            if error.sqlstate not in ('ID001', '57014'):
                raise
            return None, 'the claim was not confirmed before the call'
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            return None, 'the deadline passed before the call'
        try:
            return self.send(attempt, remaining), 'no definite answer'
        except Exception as error:      # even after a refused connection: an earlier attempt may have charged
            return None, type(error).__name__   # its message may quote the request

    def _finish(self, attempt: Attempt, result: Result | None, reason: str) -> Response:
        owner = attempt.principal, attempt.key, attempt.number
        with self.database.transaction() as db:
            if result is not None:
                response = complete(db, *owner, self.respond(attempt, result))  # first: it fences stale attempts
                self.settle(db, attempt, result)
                return response
            log.warning('%s %s: %s', self.operation, attempt.resource_id, reason)
            if self.dedup_window:
                return response_of(query(db, 'SELECT * FROM idem_yield(%s, %s, %s, %s)', *owner, self.backoff)[0])
            return self._mark_unknown(db, attempt, reason)

    def _finish_if_ours(self, attempt: Attempt, result: Result | None, reason: str) -> None:
        try:
            self._finish(attempt, result, reason)
        except psycopg.Error as error:
            if error.sqlstate not in SUPERSEDED:
                raise
            log.warning('%s %s: the attempt was superseded', self.operation, attempt.resource_id)

    def _mark_unknown(self, db: Connection, attempt: Attempt, reason: str) -> Response:
        row, = query(db, 'SELECT * FROM idem_mark_unknown(%s, %s, %s, %s)',
                     attempt.principal, attempt.key, attempt.number, reason)
        self.unknown(db, attempt.resource_id)
        return response_of(row)
