"""Usage: inbox_aio.py handwritten|one|batch CONCURRENCY BROKERS TOPIC NAME.  Consumes with aiokafka until killed."""

import asyncio
import sys

import idem
from aiokafka import AIOKafkaConsumer, TopicPartition
from inbox import EFFECT, REMEMBER
from psycopg_pool import AsyncConnectionPool


async def effect(db, message):
    await db.execute(EFFECT, [int(message.key)])


async def handwritten(pool, partitions, brokers, topic, name):
    async def read(partition):
        while True:
            fetched = await consumer.getmany(partition, timeout_ms=1000, max_records=500)
            for record in fetched.get(partition, []):
                async with pool.connection() as db:
                    if (await db.execute(REMEMBER, [name, dict(record.headers)['ce_id'].decode()])).rowcount:
                        await effect(db, record)
            if fetched:
                await consumer.commit({partition: fetched[partition][-1].offset + 1})

    async with AIOKafkaConsumer(topic, bootstrap_servers=brokers, group_id=name, auto_offset_reset='earliest',
                                enable_auto_commit=False) as consumer:
        await asyncio.gather(*(read(TopicPartition(topic, number)) for number in range(partitions)))


async def main(way, concurrency, brokers, topic, name):
    async with AsyncConnectionPool(min_size=concurrency + 1, open=False) as pool:
        if way == 'handwritten':
            await handwritten(pool, concurrency, brokers, topic, name)
        else:
            inbox = idem.aio.Inbox(name, idem.aio.Database(pool.connection), effect)
            await inbox.consume({'bootstrap_servers': brokers}, [topic], batch_size=100 if way == 'batch' else 1,
                                concurrency=concurrency)


asyncio.run(main(sys.argv[1], int(sys.argv[2]), *sys.argv[3:]))
