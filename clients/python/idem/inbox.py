"""A consumer's handling of messages and requeued letters, as docs/consumers.md describes it."""

import logging
import random
import time
from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass, field
from operator import methodcaller
from typing import Any, NamedTuple

import psycopg
from psycopg.rows import args_row, tuple_row

from .record import replicated

log = logging.getLogger('idem')

TRANSIENT = ('40001', '40P01', '55P03', '08', '53', '58', '57P', '25006')
DEPLOYMENT = ('42', '28', '3D', '3F', '55000', 'XX')
FAIL = 'SELECT dead, retry_after FROM inbox_fail(%s, %s, %s, %s, %s, %b, %b, %b, %b::bytea[], %s, %s::text[])'


class Message(NamedTuple):
    topic: str
    partition: int
    offset: int
    event_id: bytes | None
    key: bytes | None
    value: bytes | None
    headers: list[bytes | None]     # name, value, name, value, ...

    @classmethod
    def from_confluent(cls, record: Any) -> 'Message':
        try:
            # With a name that is not UTF-8, the client returns a broken list; an indirect call always detects that.
            pairs = methodcaller('headers')(record) or []
        except (SystemError, UnicodeError):
            pairs = []              # no id, so it becomes a letter
        return cls(record.topic(), record.partition(), record.offset(), dict(pairs).get('ce_id'),
                   record.key(), record.value(), [part for name, value in pairs for part in (name.encode(), value)])

    def header(self, name: str) -> bytes | None:
        return dict(zip(self.headers[::2], self.headers[1::2], strict=True)).get(name.encode())

    def __repr__(self) -> str:
        """Safe to log: it has no payload."""
        return f'event {repr((self.event_id or b"")[:80])[1:]} from {self.topic}/{self.partition}/{self.offset}'


@dataclass
class Inbox:
    """Runs effect once per event, in a transaction on a connection of its own.  Not thread-safe."""

    consumer: str
    connect: Callable[[], psycopg.Connection[Any]]
    effect: Callable[[psycopg.Connection[Any], Message], object]
    _: KW_ONLY
    event_type: str | None = None
    max_attempts: int = 5
    mask: Sequence[str] = ()
    _db: psycopg.Connection[Any] | None = field(default=None, init=False)
    _next_take: float = field(default=0, init=False)

    def handle(self, message: Message) -> None:
        """Returns when the message's offset may be committed."""
        try:
            while (pause := self._persist(message)) is not None:
                time.sleep(pause)
        except Exception as error:
            log.error('%s: %s; giving up', message, type(error).__name__)
            raise

    def handle_requeued(self) -> None:
        """Call it before each poll.  It works for up to a second, and then rests for one."""
        start = time.monotonic()
        if start >= self._next_take:
            while self._persist(None) is not None and time.monotonic() < start + 1:
                pass
            self._next_take = time.monotonic() + 1

    def _persist(self, message: Message | None) -> float | None:
        """One attempt, however long the database is unavailable."""
        while True:
            try:
                if self._db is None:
                    db = self.connect()
                    db.autocommit = True    # raises in an open transaction, where ours would be mere savepoints
                    self._db = db
                with replicated(self._db):
                    return self._attempt(self._db, message)
            except psycopg.Error as error:
                if not self._is_transient(error):
                    raise
                cause = type(error).__name__ if self._db else error     # only an error of connecting can't quote data
                log.warning('%s: %s; trying again', message or 'requeued letters', cause)
            if self._db:
                self._db.close()            # the server may be a standby by now
                self._db = None
            time.sleep(random.uniform(0.1, 1))

    def _is_transient(self, error: Exception) -> bool:
        if self._db and self._db.closed:
            return True
        state = getattr(error, 'sqlstate', None)
        return bool(state.startswith(TRANSIENT)) if state else isinstance(error, psycopg.OperationalError)

    def _attempt(self, db: psycopg.Connection[Any], delivered: Message | None) -> float | None:
        """Tries that message, or else a requeued letter.  Returns seconds until the next try; None: nothing is left."""
        message, done = delivered, None if delivered else 0
        try:
            with db.transaction(), db.cursor(row_factory=args_row(Message)) as letters:
                message = message or letters.execute('SELECT * FROM inbox_take(%s)', [self.consumer]).fetchone()
                if message is None:
                    return None
                self._apply(db, message, requeued=not delivered)
                if db.info.transaction_status != psycopg.pq.TransactionStatus.INTRANS:
                    raise psycopg.errors.ObjectNotInPrerequisiteState('the effect hid the failure of its transaction')
            return done
        except (OSError, MemoryError, ImportError, NameError):
            raise
        except Exception as error:
            cause = error.__cause__ if isinstance(error.__cause__, psycopg.Error) else error    # ORMs wrap errors
            state = getattr(cause, 'sqlstate', None) or ''
            if state.startswith(TRANSIENT):
                raise cause from None
            if message is None or self._is_transient(cause) or state.startswith(DEPLOYMENT):
                raise
            kind = state or type(error).__name__
            reason = f'{kind}: {error}'[:2000].encode('unicode_escape').decode()
            attempts = 1 if isinstance(error, ValueError) or state.startswith(('22', 'ID006')) else self.max_attempts
        (dead, retry_after), = db.cursor(row_factory=tuple_row).execute(
            FAIL, [self.consumer, *message[:3], reason, *message[3:], attempts, list(self.mask)])
        log.warning('%s: %s; %s', message, kind, 'dead letter' if dead else 'trying again')
        return done if dead else float(retry_after.total_seconds())

    def _apply(self, db: psycopg.Connection[Any], message: Message, *, requeued: bool) -> None:
        if self.event_type is not None:
            if not message.header('ce_type'):
                raise ValueError('no ce_type header')
            if message.header('ce_type') != self.event_type.encode():
                if requeued:                # skipping would settle it as applied
                    raise ValueError('the letter has another ce_type')
                return
        if db.execute('SELECT WHERE inbox_apply(%s, %b::bytea)', [self.consumer, message.event_id]).rowcount:
            try:
                self.effect(db, message)
            except psycopg.Rollback as error:   # db.transaction() would swallow it
                raise RuntimeError('the effect rolled back') from error
        else:
            log.info('%s: applied before, nothing to do', message)
