"""Packs a parcel for each order, once, however often Kafka delivers the event.

Usage: consumer.py BROKERS.  PGHOST, PGUSER and so on name the database.
"""

import json
import sys

import psycopg
from idem import Inbox

NAME = 'warehouse'      # of the consumer group, and in the inbox
IGNORED_TYPES = ['order-cancelled', 'order-shipped', 'placed']      # any other type becomes a dead letter


def pack(db, message):
    db.execute('INSERT INTO parcel (order_id) VALUES (%s)', (str(json.loads(message.value)['order']),))


if __name__ == '__main__':
    inbox = Inbox(NAME, psycopg.connect, pack, event_type='order-placed', ignored_types=IGNORED_TYPES)
    inbox.consume({'bootstrap.servers': sys.argv[1]}, ['shop.orders'])
