"""Packs a parcel for each order, once, however often Kafka delivers the event.

Usage: consumer.py BROKERS.  PGHOST, PGUSER and so on name the database.
"""

import json
import logging
import signal
import sys

import psycopg
from confluent_kafka import Consumer, KafkaError, KafkaException
from idem import Inbox, Message

NAME = 'warehouse'      # of the consumer group, and in the inbox


def pack(db, message):
    db.execute('INSERT INTO parcel (order_id) VALUES (%s)', (str(json.loads(message.value)['order']),))


def report(error, partitions=None):
    """Kafka's client recovers from all errors but _FATAL, for which fatal() is false when it comes from poll."""
    if error and error.code() == KafkaError._FATAL:
        raise KafkaException(error)
    if error:
        logging.warning('%s', error)


def consume(consumer, inbox):
    while True:
        inbox.handle_requeued()
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            report(message.error())
            continue
        inbox.handle(Message.from_confluent(message))
        consumer.commit(message)        # after the transaction; if it is lost, the event comes again


def main(brokers):
    consumer = Consumer({'bootstrap.servers': brokers, 'group.id': NAME, 'on_commit': report,
                         'auto.offset.reset': 'earliest', 'enable.auto.commit': False})
    consumer.subscribe(['shop.orders'])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        consume(consumer, Inbox(NAME, psycopg.connect, pack, event_type='order-placed'))
    finally:
        consumer.close()                # leaves the group, so that the next one need not wait


if __name__ == '__main__':
    main(*sys.argv[1:])
