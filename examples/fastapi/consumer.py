"""Packs a parcel for each order, once, however often Kafka delivers the event.

Usage: consumer.py BROKERS.  PGHOST, PGUSER and so on name the database.
"""

import json
import sys

import psycopg
from idem import Inbox

NAME = 'warehouse'      # of the consumer group, and in the inbox


def pack(db, message):
    db.execute('INSERT INTO parcel (order_id) VALUES (%s)', (str(json.loads(message.value)['order']),))


if __name__ == '__main__':
    # An event of any other type becomes a dead letter.
    inbox = Inbox(NAME, psycopg.connect, {'order-placed': pack}, ignored_types=['order-cancelled', 'test'])
    inbox.consume({'bootstrap.servers': sys.argv[1]}, ['shop.orders'])
