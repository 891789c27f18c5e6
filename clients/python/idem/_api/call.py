"""idem.Call and idem.aio.Call."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, ClassVar
from uuid import UUID

from idem._api.databases import database_of
from idem._api.emit import driver_or_session, query_on
from idem._common.ids import Id
from idem._common.options import drop_default, option_of, yields_to_subclass
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._common.stopping import run_until_cancelled, run_until_stopped
from idem._requests.call import Attempt, CallDefinition, CallSteps, Result, async_omitted
from idem._requests.recovery import Recovery
from idem._requests.response import Response
from idem._requests.schedule import Cancellation, record_call, remove_call
from idem._requests.work import Worker
from idem._transactions.protocols import Asyncio, Blocking, Db, DjangoConnection, ScopedSession


class BaseCall(CallDefinition[Result, Db]):
    _runtime: ClassVar[Runtime]

    def __post_init__(self) -> None:
        database_of(self._runtime, self.database)
        self._runtime.require_callbacks(prepare=self.prepare, send=self.send, settle=self.settle, unknown=self.unknown)
        BLOCKING.require_callbacks(respond=self.respond, on_error=option_of(self, 'on_error'))
        drop_default(self, 'on_error')


def steps_of(call: BaseCall[Any, Any]) -> CallSteps:
    return CallSteps(call, database_of(call._runtime, call.database))


def steps_in_session(call: BaseCall[Any, Any], database: object = None) -> CallSteps:
    """In the caller's session, which a task of the package could not look up."""
    return CallSteps(call, database_of(call._runtime, database or call.database)._current())


async def schedule(call: BaseCall[Any, Any], db: object, principal: Id, key: Id, context: Mapping[str, Any] | None,
                   delay: timedelta | None) -> bool:
    attempt = await record_call(query_on(call._runtime, db, 'schedule'), call, principal, key, context, delay)
    if attempt:
        await call._runtime.call(call.prepare, driver_or_session(db), attempt)
    return attempt is not None


@dataclass(frozen=True)
class Call(BaseCall[Result, Db]):
    """One kind of external call, with plain functions as callbacks."""

    database: Blocking[Db]
    send: Callable[[Attempt, float], Result | None] = field(kw_only=True)

    _runtime = BLOCKING

    def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None, *,
            request_hash: bytes | None = None, also_accept: Collection[bytes] | None = None,
            database: Blocking[Db] | None = None) -> Response:
        """Handles one request, with at most one call.  database may be the request's own session."""
        steps = steps_in_session(self, database)
        return run_blocking(steps.run(principal, key, request, context, request_hash, also_accept))

    @yields_to_subclass
    def schedule(self, db: Db | ScopedSession[Db] | DjangoConnection, principal: Id, key: Id, *,
                 context: Mapping[str, Any] | None = None, delay: timedelta | None = None) -> bool:
        """Records the call in the transaction of db, and runs prepare.  work or recover makes it after the delay.

        Returns False, and changes nothing, if the key has been used for this operation before.
        """
        return run_blocking(schedule(self, db, principal, key, context, delay))

    @yields_to_subclass
    def cancel(self, db: Db | ScopedSession[Db] | DjangoConnection, principal: Id, key: Id) -> Cancellation:
        """Removes a scheduled call in the transaction of db, and frees its key.  The rows of prepare stay.

        Returns 'cancelled', 'absent' if there is none, or 'too_late' if it may have been sent.
        """
        return run_blocking(remove_call(query_on(BLOCKING, db, 'cancel'), self, principal, key))

    @yields_to_subclass
    def work(self, *, concurrency: int = 1, ask: Callable[[Attempt], Result | None] | None = None,
             stop: threading.Event | None = None) -> None:
        """Makes due calls until stop is set, the program ends, or the deployment is at fault.

        Up to concurrency calls run at once, each in a thread of its own, and a stop lets them finish.
        With ask, it also reconciles once a minute.
        """
        worker = Worker(self, database_of(BLOCKING, self.database), concurrency, ask, stop)
        run_until_stopped(worker, worker.run(), has_own_stop=stop is not None)

    def recover(self, limit: int = 100, *, budget: timedelta | None = None) -> None:
        """Resumes abandoned records.  Once the budget is spent, it begins no other."""
        run_blocking(Recovery(steps_of(self)).recover(limit, budget))

    def reconcile(self, ask: Callable[[Attempt], Result | None], *, budget: timedelta | None = None) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        run_blocking(Recovery(steps_of(self)).reconcile(ask, budget))

    def sweep(self, limit: int = 100) -> None:
        """The name of recover in 0.3.0.  It raises only the first failure, and not in a group."""
        try:
            return self.recover(limit)
        except ExceptionGroup as errors:
            first = errors.exceptions[0]
        raise first


@dataclass(frozen=True)
class AsyncCall(BaseCall[Result, Db]):
    """One kind of external call.  All callbacks but respond are coroutine functions."""

    database: Asyncio[Db]
    prepare: Callable[[Db, Attempt], Awaitable[object]] = field(default=async_omitted, kw_only=True)
    send: Callable[[Attempt, float], Awaitable[Result | None]] = field(kw_only=True)
    settle: Callable[[Db, Attempt, Result], Awaitable[object]] = field(default=async_omitted, kw_only=True)
    unknown: Callable[[Db, UUID], Awaitable[object]] = field(default=async_omitted, kw_only=True)

    _runtime = ASYNCIO

    async def run(self, principal: Id, key: Id | None, request: bytes | None, context: Mapping[str, Any] | None = None,
                  *, request_hash: bytes | None = None, also_accept: Collection[bytes] | None = None,
                  database: Asyncio[Db] | None = None) -> Response:
        """Handles one request, with at most one call.  database may be the request's own session.

        If the caller is cancelled, it goes on: in the background, or in a session before the cancellation arrives.
        """
        steps = steps_in_session(self, database)
        return await steps.shielded(steps.run(principal, key, request, context, request_hash, also_accept))

    @yields_to_subclass
    async def schedule(self, db: Db, principal: Id, key: Id, *,
                       context: Mapping[str, Any] | None = None, delay: timedelta | None = None) -> bool:
        """Records the call in the transaction of db, and runs prepare.  work or recover makes it after the delay.

        Returns False, and changes nothing, if the key has been used for this operation before.
        """
        return await schedule(self, db, principal, key, context, delay)

    @yields_to_subclass
    async def cancel(self, db: Db, principal: Id, key: Id) -> Cancellation:
        """Removes a scheduled call in the transaction of db, and frees its key.  The rows of prepare stay.

        Returns 'cancelled', 'absent' if there is none, or 'too_late' if it may have been sent.
        """
        return await remove_call(query_on(ASYNCIO, db, 'cancel'), self, principal, key)

    @yields_to_subclass
    async def work(self, *, concurrency: int = 1,
                   ask: Callable[[Attempt], Awaitable[Result | None]] | None = None) -> None:
        """Makes due calls until it is cancelled, the program is ended, or the deployment is at fault.

        Up to concurrency calls run at once, and a stop lets them finish.  With ask, it also reconciles once a minute.
        """
        worker = Worker(self, database_of(ASYNCIO, self.database), concurrency, ask, None)
        await run_until_cancelled(worker, asyncio.create_task(worker.run()))

    async def recover(self, limit: int = 100, *, budget: timedelta | None = None) -> None:
        """Resumes abandoned records.  Once the budget is spent, it begins no other."""
        await Recovery(steps_in_session(self)).recover(limit, budget)

    async def reconcile(self, ask: Callable[[Attempt], Awaitable[Result | None]], *,
                        budget: timedelta | None = None) -> None:
        """Settles the UNKNOWN records for which ask, the bank's status query, has a definite result."""
        await Recovery(steps_of(self)).reconcile(ask, budget)
