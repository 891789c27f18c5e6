"""Usage: inbox.py handwritten|one|batch 1 BROKERS TOPIC NAME.  Consumes with confluent-kafka until it is killed."""

import sys

import idem
import psycopg
from confluent_kafka import Consumer

REMEMBER = 'INSERT INTO handwritten_inbox VALUES (%s, %s) ON CONFLICT DO NOTHING'
EFFECT = 'UPDATE wallet SET balance = balance + 1 WHERE customer = %s'


def handwritten(brokers, topic, name):
    db = psycopg.connect(autocommit=True)
    consumer = Consumer({'bootstrap.servers': brokers, 'group.id': name, 'auto.offset.reset': 'earliest',
                         'enable.auto.offset.store': False})
    consumer.subscribe([topic])
    while record := consumer.poll():
        with db.transaction():
            if db.execute(REMEMBER, [name, dict(record.headers())['ce_id'].decode()]).rowcount:
                db.execute(EFFECT, [int(record.key())])
        consumer.store_offsets(record)


def effect(db, message):
    db.execute(EFFECT, [int(message.key)])


def main(way, _concurrency, brokers, topic, name):
    if way == 'handwritten':
        handwritten(brokers, topic, name)
    else:
        inbox = idem.Inbox(name, psycopg.connect, effect)
        inbox.consume({'bootstrap.servers': brokers}, [topic], batch_size=100 if way == 'batch' else 1)


if __name__ == '__main__':
    main(*sys.argv[1:])
