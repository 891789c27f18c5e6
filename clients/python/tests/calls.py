"""Scheduled calls, and a worker that makes them."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import Mock, patch

import idem
from idem._requests.pace import Pace
from support import DATABASE, sql

STATES = 'SELECT state, count(*) FROM idem.idempotency GROUP BY 1 ORDER BY 1'
RECORDS = 'SELECT state, call_started_at IS NOT NULL, unknown_reason FROM idem.idempotency'
END_LEASES = 'SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency'
HOUR = timedelta(hours=1)
# Keeps the order of a worker that has slowed down, without its pauses.
without_pauses = patch.object(Pace, 'allows_call', lambda _: True)


def sms(send, kind=idem.Call, database=DATABASE, **options):
    return kind(database, 'sms', **{'namespace': 'test', 'timeout': HOUR, 'backoff': HOUR, 'send': send} | options)


def schedule(count=1):
    sql(f"SELECT idem_schedule('p', n, 'sms') FROM generate_series(1, {count}) AS n")


@contextmanager
def working(call, **options):
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(call.work, stop=stop, **options)
        try:
            yield SimpleNamespace(stop=stop, done=worker.done)
        finally:
            stop.set()
            worker.result()


def make_unknown(count=1):
    schedule(count)
    sms(Mock(return_value=None)).recover()
    sql(END_LEASES)
