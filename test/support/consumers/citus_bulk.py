"""A bulk insert meets the restart of a worker node, for test/long/install/citus.pl.  Usage: citus_bulk.py WRITE CASE

It prints "restart" to have the node restarted, and then waits for a line.
"""

import queue
import sys
import threading
from contextlib import contextmanager
from datetime import timedelta

import idem
import psycopg

WRITE, CASE = sys.argv[1:]
pool = queue.SimpleQueue()


@contextmanager
def borrow():
    """A pool of one session, in which Citus keeps its connection to the worker node."""
    db = pool.get()
    try:
        yield db
    finally:
        pool.put(db)


def write(db, key):
    if WRITE == 'unnest':
        db.execute("INSERT INTO orders SELECT * FROM unnest('{1,1}'::int[], %s::text[])", [[key, key]])
    else:
        with db.cursor().copy('COPY orders FROM STDIN') as rows:
            rows.write_row((1, key))
            rows.write_row((1, key))


def restart():
    input('restart\n')


def handle(*keys):
    """Handles a message whose attempts write these keys."""
    left = iter(keys)
    inbox = idem.Inbox(f'{WRITE}_{CASE}', database, lambda db, message: write(db, next(left)), max_attempts=1)
    inbox.handle(idem.Message('t', 0, 0, b'id', None, b'1', []))


def work():
    stop = threading.Event()

    def send(attempt, seconds):
        restart()
        return 'receipt'

    def settle(db, attempt, result):
        write(db, CASE)
        stop.set()

    call = idem.Call(database, WRITE, namespace='citus', timeout=timedelta(minutes=10), send=send, settle=settle)
    with psycopg.connect() as db:
        call.schedule(db, 'p', WRITE)
    call.work(stop=stop)


session = psycopg.connect()
write(session, 'earlier')
session.commit()
pool.put(session)
database = idem.Database(borrow)
if CASE == 'between_messages':
    restart()
    handle(CASE, CASE)
elif CASE == 'during_call':
    work()
else:
    handle('shut down', CASE)  # a constraint then ends the node's session, as a fast shutdown does
print('done')
