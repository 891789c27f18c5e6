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
    inbox = Inbox(NAME, psycopg.connect, pack, event_type='order-placed')
    inbox.consume({'bootstrap.servers': sys.argv[1]}, ['shop.orders'])
