"""Gives a seat for each payment.  One order in 16 becomes a dead letter first."""

import logging

import idem
import psycopg
from app import CONFIG
from confluent_kafka import Consumer, TopicPartition


def give_seat(db: idem.Connection, message: idem.Message) -> None:
    order = message.key.decode()
    db.execute('INSERT INTO seat VALUES (%s)', [order])
    if order.endswith('0') and not db.execute('SELECT FROM approval WHERE order_id = %s', [order]).rowcount:
        raise ValueError('the order needs approval')


inbox = idem.Inbox('seats', lambda: psycopg.connect(CONFIG['dsn']), give_seat)
consumer = Consumer({'bootstrap.servers': CONFIG['brokers'], 'group.id': 'seats', 'auto.offset.reset': 'earliest',
                     'enable.auto.offset.store': False, 'auto.commit.interval.ms': 200,
                     'reconnect.backoff.max.ms': 500})
consumer.assign([TopicPartition('payments', 0)])    # subscribing would wait for a rebalance after each kill
while True:
    inbox.handle_requeued()
    if (record := consumer.poll(0.5)) is None:
        continue
    if record.error():
        logging.warning('%s', record.error())
        continue
    inbox.handle(idem.Message.from_confluent(record))
    consumer.store_offsets(record)
