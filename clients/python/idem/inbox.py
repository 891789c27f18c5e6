"""A consumer's handling of messages and requeued letters, as docs/consumers.md describes it."""

import logging
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, ClassVar, NamedTuple

from .database import Connection, Database, KeptConnection
from .faults import SHUTDOWN, Fault, Unavailable, fault_of, name_of, needs_new_connection, sqlstate_of
from .link import AnySession, BaseDatabase, borrow, database_of, is_session
from .message import Message, encoded, flat
from .runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from .transaction import Transaction
from .watchdog import Watchdog

log = logging.getLogger('idem')

DOUBTFUL_ATTEMPTS = 20      # about 15 minutes of backoff
APPLY = 'SELECT inbox_apply(CAST(:consumer AS text), CAST(:event_id AS bytea)) AS is_new'
TAKE = 'SELECT * FROM inbox_take(CAST(:consumer AS text))'
FAIL = """
SELECT CAST(extract(epoch FROM retry_after) AS integer) AS seconds FROM inbox_fail(
    CAST(:consumer AS text), CAST(:topic AS text), CAST(:partition AS integer), CAST(:offset AS bigint),
    CAST(:error AS text), CAST(:event_id AS bytea), CAST(:key AS bytea), CAST(:value AS bytea),
    CAST(:headers AS bytea[]), CAST(:max_attempts AS integer), CAST(:mask AS text[]))"""


class Outcome(NamedTuple):
    message: Message | None             # None: no letter is requeued
    retry_after: float | None = None    # None: the message is applied, skipped or dead


@dataclass
class InboxFlow:
    consumer: str
    connect: BaseDatabase[Any] | AnySession | Callable[[], Connection]
    effect: Callable[[Any, Message], object]
    _: KW_ONLY
    event_type: str | None = None
    max_attempts: int = 5
    mask: Sequence[str] = ()
    _database: BaseDatabase[Any] = field(init=False, repr=False)
    _spare: BaseDatabase[Any] = field(init=False, repr=False)
    _next_take: float = field(default=0, init=False, repr=False)

    _runtime: ClassVar[Runtime]

    def __post_init__(self) -> None:
        if isinstance(self.connect, Database):      # the watchdog does without a subclass's transaction()
            self._database, self._spare = self.connect, Database(self.connect.connect, self.connect.atomic)
        elif isinstance(self.connect, BaseDatabase) or is_session(self.connect):
            self._database = self._spare = database_of(self._runtime, self.connect)
        else:
            connect: Any = self.connect
            BLOCKING.require_callbacks(connect=connect)
            self._database, self._spare = Database(KeptConnection(connect)), Database(KeptConnection(connect))
        database_of(self._runtime, self._database)
        self._runtime.require_callbacks(effect=self.effect)
        if isinstance(self.mask, str):
            raise TypeError(f'mask is a list of names: write mask=[{self.mask!r}]')

    async def _handle(self, message: Message) -> None:
        try:
            while (pause := (await self._retry(self._attempt, message)).retry_after) is not None:
                await self._runtime.sleep(pause)
        except Exception as error:
            log.error('%s: %s; giving up', message, type(error).__name__)
            raise

    async def _handle_requeued(self) -> None:
        start = time.monotonic()
        if start >= self._next_take:
            while (await self._retry(self._attempt, None)).message and time.monotonic() < start + 1:
                pass
            self._next_take = time.monotonic() + 1

    async def _retry(self, step: Callable[..., Awaitable[Outcome]], message: Message | None,
                       *more: object) -> Outcome:
        """Repeats a step for as long as the database is unavailable."""
        while True:
            try:
                return await step(message, *more)
            except Exception as error:
                if fault_of(error) not in (Fault.TRANSIENT, Fault.DOUBTFUL):
                    raise
                # Only an error of connecting can't quote data.
                cause = error if str(error).startswith(('connection ', 'could not connect')) else type(error).__name__
                log.warning('%s: %s; trying again', message or 'requeued letters', cause)
            await self._runtime.sleep(random.uniform(0.1, 1))

    async def _attempt(self, delivered: Message | None) -> Outcome:
        """Tries that message, or else a requeued letter.  Raises the faults that don't count."""
        message = delivered

        async def apply(transaction: Transaction) -> None:
            nonlocal message
            message = delivered or await self._take(transaction)
            if message and await self._is_new(transaction, message, requeued=not delivered):
                transaction.adopt_changes()
                await transaction.call(self.effect, message)

        async with self._watched() as transaction:
            try:
                await transaction.run(apply)
                return Outcome(message)
            except Exception as error:
                if transaction.committed:
                    log.error('%s: applied, but a hook of its commit raised %s', message, name_of(error))
                    return Outcome(message)
                failure, fault = error, fault_of(error)
                if transaction.link.is_lost():
                    if not transaction.called_back or transaction.committing or sqlstate_of(error) in SHUTDOWN:
                        raise Unavailable('the session was lost') from None
                    fault = Fault.DOUBTFUL
                if message and not delivered and fault is Fault.DEPLOYMENT:
                    log.error('requeued %s: %s; giving up', message, type(error).__name__)
                if message is None or fault in (Fault.TRANSIENT, Fault.DEPLOYMENT):
                    raise
                if needs_new_connection(error):
                    await transaction.link.discard()
        return await self._retry(self._count, message, failure, fault)

    @asynccontextmanager
    async def _watched(self) -> AsyncIterator[Transaction]:
        async with borrow(self._database) as link:
            transaction = Transaction(link)
            with Watchdog(transaction, self._spare._spare()):
                yield transaction

    async def _take(self, transaction: Transaction) -> Message | None:
        for row in await transaction.query(TAKE, consumer=self.consumer):
            return Message(row.topic, row.kafka_partition, row.kafka_offset, encoded(row.event_id), encoded(row.key),
                           encoded(row.value), flat(row.headers))
        return None

    async def _is_new(self, transaction: Transaction, message: Message, requeued: bool) -> bool:
        if self.event_type is not None:
            if not message.header('ce_type'):
                raise ValueError('no ce_type header')
            if message.header('ce_type') != self.event_type.encode():
                if requeued:                # skipping would settle it as applied
                    raise ValueError('the letter has another ce_type')
                return False
        row, = await transaction.query(APPLY, consumer=self.consumer, event_id=encoded(message.event_id))
        if not row.is_new:
            log.info('%s: applied before, nothing to do', message)
        return bool(row.is_new)

    async def _count(self, message: Message, error: Exception, fault: Fault) -> Outcome:
        limits = {Fault.MALFORMED: 1, Fault.DOUBTFUL: max(self.max_attempts, DOUBTFUL_ATTEMPTS)}
        reason = f'{name_of(error)}: {error}'[:2000].encode('unicode_escape').decode()
        async with self._watched() as transaction, transaction.open():
            row, = await transaction.query(
                FAIL, consumer=self.consumer, topic=message.topic, partition=message.partition, offset=message.offset,
                error=reason, event_id=encoded(message.event_id), key=encoded(message.key),
                value=encoded(message.value), headers=flat(message.headers),
                max_attempts=limits.get(fault, self.max_attempts), mask=list(self.mask))
        log.warning('%s: %s; %s', message, name_of(error), 'dead letter' if row.seconds is None else 'trying again')
        return Outcome(message, row.seconds)


class Inbox(InboxFlow):
    """Runs effect once per event.  connect is a Database, or opens a connection that the inbox keeps.

    Not thread-safe.
    """

    _runtime = BLOCKING

    def handle(self, message: Message) -> None:
        """Returns when the message's offset may be committed."""
        run_blocking(self._handle(message))

    def handle_requeued(self) -> None:
        """Call it before each poll.  It works for up to a second, and then rests for one."""
        run_blocking(self._handle_requeued())


class AsyncInbox(InboxFlow):
    """Awaits effect once per event.  connect is an asynchronous Database."""

    _runtime = ASYNCIO

    async def handle(self, message: Message) -> None:
        """Returns when the message's offset may be committed."""
        await self._handle(message)

    async def handle_requeued(self) -> None:
        """Call it before each poll.  It works for up to a second, and then rests for one."""
        await self._handle_requeued()
