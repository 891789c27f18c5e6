"""The service of lost_calls, whose effects depend on its calls.  Usage: hotel.py work | TOPIC BROKERS GROUP

A check-in schedules a deposit.  On the topic "cancel", a check-out cancels that deposit, or else refunds it.  On the
topic "needs-row", it refunds the deposit, and fails without its row.  The provider's log is export.csv.
"""

import json
import os
import sys
import threading
from datetime import timedelta

import idem
import psycopg


def call_of(operation):
    def send(attempt, seconds):
        stay, cents = attempt.context['stay'], attempt.context['cents']
        with open('export.csv', 'a') as export:
            export.write(f'{attempt.call_key},{cents},{operation}:{stay}\n')
        return f'{operation}:{stay}'

    def settle(db, attempt, receipt):
        db.execute('INSERT INTO books VALUES (%s)', [receipt])

    def unknown(db, resource_id):
        db.execute("INSERT INTO books VALUES ('unknown')")

    namespace = os.environ.get('HOTEL_NAMESPACE', 'hotel')
    return idem.Call(idem.Database(psycopg.connect), operation, namespace=namespace, timeout=timedelta(minutes=10),
                     send=send, settle=settle, unknown=unknown)


CALLS = {operation: call_of(operation) for operation in ('deposit', 'refund', 'tip')}


def schedule(db, operation, stay, cents=100, hours=0):
    CALLS[operation].schedule(db, operation, stay, context={'stay': stay, 'cents': cents}, delay=timedelta(hours=hours))


def cancel(db, stay):
    return CALLS['deposit'].cancel(db, 'deposit', stay) == 'cancelled'


def effect(db, message):
    stay, kind = message.key.decode(), message.header('ce_type').decode()
    db.execute('INSERT INTO history (stay, kind) VALUES (%s, %s)', [stay, kind])
    if kind == 'in':
        schedule(db, 'deposit', stay, hours=json.loads(message.value)['hours'])
    elif kind == 'moved' and cancel(db, stay):
        schedule(db, 'deposit', stay, cents=150)
    elif kind == 'broken':
        raise ValueError('this message always fails')
    elif kind in ('out', 'moved'):
        if message.topic == 'cancel' and cancel(db, stay):
            return
        if message.topic == 'needs-row' and not db.execute(
                'SELECT FROM books WHERE receipt = %s', [f'deposit:{stay}']).rowcount:
            raise ValueError('there is no deposit to refund')
        schedule(db, 'refund', stay)


def work():
    stop = threading.Event()
    workers = [threading.Thread(target=call.work, kwargs={'stop': stop}, daemon=True) for call in CALLS.values()]
    for worker in workers:
        worker.start()
    sys.stdin.read()
    stop.set()
    for worker in workers:
        worker.join()


if __name__ == '__main__':
    if sys.argv[1] == 'work':
        work()
    else:
        topic, brokers, group = sys.argv[1:]
        inbox = idem.Inbox(topic, psycopg.connect, effect, max_attempts=1)
        inbox.consume({'bootstrap.servers': brokers, 'group.id': group}, [topic], batch_size=50)
