"""A member of the group "wallet", for test/t/inbox/consumers.pl.  Usage: consumer.py CLIENT BROKERS TOPIC BATCH_SIZE"""

import asyncio
import sys

import idem
import psycopg

client, brokers, topic, batch_size = sys.argv[1:]
EFFECT = 'INSERT INTO credit (n) VALUES (%s)'


def effect(db, message):
    return db.execute(EFFECT, [int(message.value)])


async def async_effect(db, message):
    await effect(db, message)


if client == 'confluent':
    config = {'bootstrap.servers': brokers, 'group.id': topic, 'session.timeout.ms': 6000, 'heartbeat.interval.ms': 500,
              'max.poll.interval.ms': 60000}
    idem.Inbox('wallet', psycopg.connect, effect).consume(config, [topic], batch_size=int(batch_size))
else:
    config = {'bootstrap_servers': brokers, 'group_id': topic, 'session_timeout_ms': 6000, 'heartbeat_interval_ms': 500}
    inbox = idem.aio.Inbox('wallet', idem.aio.Database(psycopg.AsyncConnection.connect), async_effect)
    asyncio.run(inbox.consume(config, [topic], batch_size=int(batch_size), concurrency=2))
