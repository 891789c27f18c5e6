"""A stand-in for a Kafka client, and a program with two consumers.  Usage: stand_in.py LAYOUT GRACE_SECONDS"""

import asyncio
import os
import sys
import threading
from unittest.mock import Mock, patch

import idem
import psycopg
from idem._inbox.positions import Position


def hand_over(loop, *messages):
    """Gives the loop these messages, in partitions that have started at offset 0 without the database."""
    for message in messages:
        partition = message.topic, message.partition
        loop.positions.started.setdefault(partition, Position(partition, 'any server', 0, 0, 0, None))
        loop.receive(message, 0)


def client_with(messages):
    """In place of a client's class.  Its first poll delivers the messages."""

    def create(_, loop):
        waiting = list(messages)

        async def poll(_, seconds):
            await loop.steps.database._runtime.sleep(seconds)
            loop.set_in_group(True)
            while waiting:
                hand_over(loop, waiting.pop(0))

        async def close():
            await loop.steps.database._runtime.sleep(0.2 if loop.steps.consumer == 'slow' else 0)
            os.write(1, b'closed\n')

        return Mock(poll=poll, close=close)

    return create


def effect(db, _):
    os.write(1, b'in an effect\n')
    return db.execute("INSERT INTO effect VALUES (gen_random_uuid(), 0, 'done')")


async def async_effect(db, message):
    await effect(db, message)


def in_threads():
    def consume_and_go_on():
        idem.Inbox('slow', psycopg.connect, effect).consume({}, ['t'], stop=threading.Event())
        os.write(2, b'the thread goes on\n')

    threading.Thread(target=consume_and_go_on).start()
    idem.Inbox('quick', psycopg.connect, effect).consume({}, ['t'])


async def in_tasks(layout):
    database = idem.aio.Database(psycopg.AsyncConnection.connect)
    consumers = [idem.aio.Inbox(name, database, async_effect).consume({}, ['t']) for name in ('quick', 'slow')]
    if layout == 'gather':
        await asyncio.gather(*consumers)
    else:
        async with asyncio.TaskGroup() as group:
            for consumer in consumers:
                group.create_task(consumer)


if __name__ == '__main__':
    client = client_with([idem.Message('t', 0, 0, 'event', None, b'', [])])
    patch('idem._inbox.kafka.confluent.ConfluentClient', client).start()
    patch('idem._inbox.kafka.aio.AioClient', client).start()
    patch('idem._inbox.stopping.GRACE_SECONDS', float(sys.argv[2])).start()
    if sys.argv[1] == 'threads':
        in_threads()
    else:
        asyncio.run(in_tasks(sys.argv[1]))
    sys.exit('consume has returned')
