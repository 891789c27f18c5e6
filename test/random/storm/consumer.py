"""Gives a seat for each payment.  One order in 16 becomes a dead letter first."""

import idem
import psycopg
from app import CONFIG


def give_seat(db: idem.Connection, message: idem.Message) -> None:
    order = message.key.decode()
    db.execute('INSERT INTO seat VALUES (%s)', [order])
    if order.endswith('0') and not db.execute('SELECT FROM approval WHERE order_id = %s', [order]).rowcount:
        raise ValueError('the order needs approval')


inbox = idem.Inbox('seats', lambda: psycopg.connect(CONFIG['dsn']), give_seat)
# The session is short, since after each kill the group waits for it to expire.
inbox.consume({'bootstrap.servers': CONFIG['brokers'], 'session.timeout.ms': 2000, 'heartbeat.interval.ms': 500,
               'auto.commit.interval.ms': 200, 'reconnect.backoff.max.ms': 500}, ['payments'])
