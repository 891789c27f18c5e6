"""The payment flow that the service and the sweeper share."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from queue import Empty, SimpleQueue

import idem
import psycopg
from app import BANKS, CONFIG, post

idle: SimpleQueue[idem.Connection] = SimpleQueue()


@contextmanager
def borrow() -> Iterator[idem.Connection]:
    try:
        db = idle.get_nowait()
    except Empty:
        db = psycopg.connect(CONFIG['dsn'], autocommit=True)
    try:
        yield db
    finally:
        if not db.closed:
            idle.put(db)


def ask_bank(attempt: idem.Attempt, seconds: float = 2, charge: bool = False) -> str | None:
    return post(attempt.context['bank'], {'key': attempt.call_key, 'order': attempt.key, 'charge': charge}, seconds)


def settle(db: idem.Connection, attempt: idem.Attempt, reference: str) -> None:
    db.execute("UPDATE payment SET state = 'SETTLED', bank_ref = %s WHERE payment_id = %s",
               [reference, attempt.resource_id])
    if reference:
        db.execute("SELECT outbox_emit('payments', %s::text, 'authorized', '1')", [attempt.key])


# Without a namespace a lost claim changes the call key, so the bank can't cover for idem.
CALLS = {bank: idem.Call(
    idem.Database(borrow), bank, namespace=None, timeout=timedelta(seconds=2), backoff=timedelta(seconds=0.2),
    dedup_window=timedelta(hours=24 if bank == 'remembering' else 0),
    prepare=lambda db, attempt: db.execute("INSERT INTO payment VALUES (%s, %s, 'PENDING')",
                                           [attempt.resource_id, attempt.key]),
    send=lambda attempt, seconds: ask_bank(attempt, seconds, charge=True),
    respond=lambda attempt, reference: idem.Response(201 if reference else 402,
                                                     json.dumps([str(attempt.resource_id), reference]).encode()),
    settle=settle,
    unknown=lambda db, payment: db.execute("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = %s", [payment]),
) for bank in BANKS}
