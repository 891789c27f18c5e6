"""An inbox's transactions, as docs/other-languages.md describes them.  No step sleeps: it says how long to wait."""

import logging
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, Literal, NamedTuple

from idem._common.faults import SHUTDOWN, Fault, Unavailable, classify, name_of, needs_new_connection, sqlstate_of
from idem._common.redaction import ErrorHook, call_error_hook, redacted, safe_to_log
from idem._common.tracing import effect_span
from idem._inbox.backlogs import Backlog, Failure, ForeignLetter, Queue, RequeuedLetters
from idem._inbox.message import Message, encoded, flat
from idem._transactions import drivers
from idem._transactions.connection import BaseDatabase, BorrowedConnection, borrow
from idem._transactions.guard import Phase
from idem._transactions.transaction import Transaction
from idem._transactions.watchdog import Watchdog

log = logging.getLogger('idem')

Outcome = Literal['applied', 'duplicate', 'skipped', 'dead']

DOUBTFUL_ATTEMPTS = 20      # about 15 minutes of backoff
APPLY = 'SELECT ARRAY[inbox_apply(CAST(:consumer AS text), CAST(:event_id AS bytea))] AS are_new'
APPLY_MANY = 'SELECT inbox_apply_many(CAST(:consumer AS text), CAST(:event_ids AS bytea[])) AS are_new'
FAIL = """
SELECT CAST(extract(epoch FROM retry_after) AS integer) AS seconds FROM inbox_fail(
    CAST(:consumer AS text), CAST(:topic AS text), CAST(:partition AS integer), CAST(:offset AS bigint),
    CAST(:error AS text), CAST(:event_id AS bytea), CAST(:key AS bytea), CAST(:value AS bytea),
    CAST(:headers AS bytea[]), CAST(:max_attempts AS integer), CAST(:mask AS text[]))"""


class Step(NamedTuple):
    done: Sequence[tuple[Message, Outcome]] = ()
    wait: float = 0             # seconds before the next step in this backlog
    is_outage: bool = False     # other backlogs need not try either


@dataclass
class InboxSteps:
    consumer: str
    database: BaseDatabase[Any]
    second_database: BaseDatabase[Any]
    effect: Callable[[Any, Message], object]
    event_type: str | None
    max_attempts: int
    mask: Sequence[str]
    on_error: ErrorHook | None
    strict: bool
    in_use: BorrowedConnection | None = None

    async def step(self, queue: Queue, batch_size: int) -> Step:
        """Handles the head of the queue, and removes what is done.  Raises the faults of the deployment."""
        batch = list(islice(queue.messages, 1 if queue.one_by_one else batch_size))
        work = self._count(queue) if queue.uncounted else self._attempt_batch(queue, batch)
        step = await self._unless_outage(batch[0], work)
        for _ in step.done:
            queue.messages.popleft()
            queue.one_by_one = max(queue.one_by_one - 1, 0)
        return step

    async def step_requeued(self, letters: RequeuedLetters) -> Step:
        """Handles one requeued letter, if there is any.  Raises the faults of the deployment."""
        work = self._count(letters) if letters.uncounted else self._attempt_letter(letters)
        return await self._unless_outage('requeued letters', work)

    def abort(self) -> None:
        """For another thread: makes the open step fail, if it waits for the database."""
        borrowed = self.in_use
        if borrowed and borrowed.driver is not None:
            drivers.abort(borrowed.driver)

    @asynccontextmanager
    async def _new_transaction(self) -> AsyncIterator[Transaction]:
        async with borrow(self.database) as borrowed:
            transaction = Transaction(borrowed, self.strict)
            self.in_use = borrowed
            try:
                with Watchdog(transaction, self.second_database):
                    yield transaction
            finally:
                self.in_use = None

    async def _unless_outage(self, subject: Message | str, work: Awaitable[Step]) -> Step:
        try:
            return await work
        except Exception as error:
            if classify(error) not in (Fault.TRANSIENT, Fault.DOUBTFUL):
                log.error('%s: %s; giving up\n%s', subject, type(error).__name__, redacted(error))
                raise
            # Only an error of connecting can't quote data.
            cause = error if str(error).startswith(('connection ', 'could not connect')) else type(error).__name__
            log.warning('%s: %s; trying again', subject, cause)
            return Step(wait=random.uniform(0.1, 1), is_outage=True)

    async def _attempt_batch(self, queue: Queue, batch: list[Message]) -> Step:
        if all(map(self.is_of_other_type, batch)):
            return Step([(message, 'skipped') for message in batch])
        return await self._attempt(queue, batch, lambda transaction: self._record(transaction, batch))

    async def _attempt_letter(self, letters: RequeuedLetters) -> Step:
        taken: list[Message] = []

        async def take_and_record(transaction: Transaction) -> list[Outcome]:
            taken[:] = await letters.take(transaction)
            if any(map(self.is_of_other_type, taken)):     # skipping would settle it as applied
                raise safe_to_log(ValueError('the letter has another ce_type'))
            return await self._record(transaction, taken)

        try:
            return await self._attempt(letters, taken, take_and_record)
        except ForeignLetter:
            return Step()

    async def _attempt(self, backlog: Backlog, messages: list[Message],
                       record: Callable[[Transaction], Awaitable[list[Outcome]]]) -> Step:
        """One transaction, in which record stores the ids of the messages, and the new ones are applied."""
        outcomes: list[Outcome] = []

        async def apply(transaction: Transaction) -> None:
            outcomes[:] = await record(transaction)
            if new := applied(messages, outcomes):
                transaction.borrowed.adopt_changes()
                await transaction.call_each(self.effect, new, partial(self._around_effect, transaction, len(new) > 1))

        async with self._new_transaction() as transaction:
            try:
                await transaction.run(apply)
            except Exception as error:
                if transaction.guard.phase is Phase.COMMITTED_EARLY:
                    await self._keep_letters(transaction, applied(messages, outcomes), error)
                    raise
                if transaction.guard.phase is not Phase.COMMITTED:
                    await self._note_failure(backlog, messages, transaction, error)
                    return Step()
                self._report_hook(messages[0], error)
        return Step(list(zip(messages, outcomes, strict=True)))

    @contextmanager
    def _around_effect(self, transaction: Transaction, in_batch: bool, message: Message) -> Iterator[None]:
        with effect_span(self.consumer, message.topic, message.header), ExitStack() as stack:
            if in_batch:
                stack.enter_context(transaction.borrowed.isolating_hooks(partial(self._report_hook, message)))
            yield

    def _report_hook(self, message: Message, error: Exception) -> None:
        log.error('%s: applied, but a hook of its commit raised %s\n%s', message, name_of(error), redacted(error))
        call_error_hook(self.on_error, error)

    async def _note_failure(self, backlog: Backlog, messages: list[Message], transaction: Transaction,
                            error: Exception) -> None:
        """Leaves the next step something to do, or raises a fault that does not count."""
        fault = classify(error)
        if isinstance(backlog, Queue) and len(messages) > 1:
            log.warning('%s: %s in its batch of %d; going on one by one', messages[0], name_of(error), len(messages))
            backlog.one_by_one = len(messages)
        else:
            if transaction.borrowed.is_lost():
                if transaction.guard.phase is not Phase.AFTER_CALLBACK or sqlstate_of(error) in SHUTDOWN:
                    raise safe_to_log(Unavailable('the session was lost')) from None
                fault = Fault.DOUBTFUL
            if messages and isinstance(backlog, RequeuedLetters) and fault is Fault.DEPLOYMENT:
                log.error('requeued %s: %s; giving up', messages[0], type(error).__name__)
            if not messages or fault in (Fault.TRANSIENT, Fault.DEPLOYMENT):
                raise error
            limits = {Fault.MALFORMED: 1, Fault.DOUBTFUL: max(self.max_attempts, DOUBTFUL_ATTEMPTS)}
            backlog.uncounted = Failure(messages[0], error, limits.get(fault, self.max_attempts))
            call_error_hook(self.on_error, error)
        if needs_new_connection(error):
            await transaction.borrowed.discard()

    def is_of_other_type(self, message: Message) -> bool:
        if self.event_type is None:
            return False
        return message.header('ce_type') not in (None, b'', self.event_type.encode())

    async def _record(self, transaction: Transaction, messages: list[Message]) -> list[Outcome]:
        """Stores the ids, and tells which messages are to be applied."""
        if self.event_type is not None and not all(message.header('ce_type') for message in messages):
            raise safe_to_log(ValueError('no ce_type header'))
        ids = [encoded(message.event_id) for message in messages if not self.is_of_other_type(message)]
        if not ids:
            return []
        row, = await (transaction.query(APPLY, consumer=self.consumer, event_id=ids[0]) if len(ids) == 1
                      else transaction.query(APPLY_MANY, consumer=self.consumer, event_ids=ids))
        are_new = iter(row.are_new)
        return [self._outcome(message, are_new.__next__) for message in messages]

    def _outcome(self, message: Message, is_new: Callable[[], bool]) -> Outcome:
        if self.is_of_other_type(message):
            return 'skipped'
        if is_new():
            return 'applied'
        log.info('%s: applied before, nothing to do', message)
        return 'duplicate'

    async def _count(self, backlog: Backlog) -> Step:
        assert backlog.uncounted
        failure = backlog.uncounted
        async with self._new_transaction() as transaction, transaction.open():
            backoff = await self._fail(transaction, failure)
        backlog.uncounted = None
        return Step([(failure.message, 'dead')]) if backoff is None else Step(wait=backoff)

    async def _keep_letters(self, failed: Transaction, messages: list[Message], error: Exception) -> None:
        """An effect has committed their ids, so no redelivery would show that effects are missing."""
        transaction = Transaction(failed.borrowed)
        try:
            async with transaction.open():
                for message in messages:
                    await self._fail(transaction, Failure(message, error, max_attempts=1))
        except Exception as another:    # as a transient fault, it would have the batch repeated, as duplicates
            error.add_note(f'Check {messages}, which got no dead letters: {name_of(another)}')

    async def _fail(self, transaction: Transaction, failure: Failure) -> float | None:
        """The seconds until the next attempt, or None for a dead letter."""
        message, error, max_attempts = failure
        row, = await transaction.query(
            FAIL, consumer=self.consumer, topic=message.topic, partition=message.partition, offset=message.offset,
            error=f'{name_of(error)}: {error}'[:2000].encode('unicode_escape').decode(),
            event_id=encoded(message.event_id), key=encoded(message.key), value=encoded(message.value),
            headers=flat(message.headers), max_attempts=max_attempts, mask=list(self.mask))
        fate = 'dead letter' if row.seconds is None else 'trying again'
        log.warning('%s: %s; %s\n%s', message, name_of(error), fate, redacted(error))
        seconds: float | None = row.seconds
        return seconds


def applied(messages: list[Message], outcomes: list[Outcome]) -> list[Message]:
    return [message for message, outcome in zip(messages, outcomes, strict=True) if outcome == 'applied']
