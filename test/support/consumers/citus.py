"""A consumer and a worker that write to a distributed table, for test/long/install/citus.pl.  Usage: citus.py BROKERS

It prints a line for each call.  The test holds the transactions back from their COMMIT with an advisory lock.
"""

import sys
import threading
from datetime import timedelta

import idem
import psycopg


def write(db, key):
    db.execute('INSERT INTO orders VALUES (1, %s)', [key])
    db.execute('SELECT pg_advisory_xact_lock_shared(1)')


def send(attempt, seconds):
    print('sent', flush=True)
    return 'receipt'


database = idem.Database(psycopg.connect)
sms = idem.Call(database, 'sms', namespace='citus', timeout=timedelta(minutes=10), send=send,
                settle=lambda db, attempt, result: write(db, 'settle'))
threading.Thread(target=sms.work).start()
inbox = idem.Inbox('citus', database, lambda db, message: write(db, 'effect'), max_attempts=1)
inbox.consume({'bootstrap.servers': sys.argv[1]}, ['orders'])
