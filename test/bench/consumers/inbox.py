"""Usage: inbox.py handwritten|one|batch SECONDS.  Prints messages a second."""

import sys
import time
import uuid

import idem
import psycopg

REMEMBER = 'INSERT INTO handwritten_inbox VALUES (%s, %s) ON CONFLICT DO NOTHING'
EFFECT = 'UPDATE wallet SET balance = balance + 1 WHERE customer = %s'
BATCH = 100


def effect(db, message):
    db.execute(EFFECT, [int(message.key)])


def handwritten(messages):
    for message in messages:
        with connection.transaction():
            if connection.execute(REMEMBER, ['wallet', message.event_id.decode()]).rowcount:
                effect(connection, message)


def one(messages):
    for message in messages:
        inbox.handle(message)


def rate(handle, seconds):
    count, start = 0, time.monotonic()
    while time.monotonic() < start + seconds:
        handle([idem.Message('t', 0, n, str(uuid.uuid4()).encode(), b'%d' % (n % 1000), b'{}', [])
                for n in range(count, count + BATCH)])
        count += BATCH
    return count / (time.monotonic() - start)


connection = psycopg.connect(autocommit=True)
inbox = idem.Inbox('wallet', psycopg.connect, effect)
way = {'handwritten': handwritten, 'one': one, 'batch': inbox.handle_batch}[sys.argv[1]]
rate(way, 0.5)
print(rate(way, float(sys.argv[2])))
