"""A consumer with the settings of the listings.  Usage: member.py CLIENT BROKERS BATCH_SIZE"""

import asyncio
import logging
import os
import sys
from typing import Any

import idem
import psycopg
from psycopg_pool import AsyncConnectionPool

client, brokers, batch_size = sys.argv[1:]
options = {'ordered': False} if 'IDEM_STORM_UNORDERED' in os.environ else {}
logging.basicConfig(format='%(asctime)s %(name)s %(levelname)s %(message)s')


def effect(db: Any, message: idem.Message) -> Any:
    return db.execute('CALL apply_event(%s, %s)', [client, message.value.decode()])


async def async_effect(db: Any, message: idem.Message) -> None:
    await effect(db, message)


async def consume_async() -> None:
    async with AsyncConnectionPool(min_size=4, open=False) as pool:
        inbox = idem.aio.Inbox(client, idem.aio.Database(pool.connection), async_effect, **options)
        await inbox.consume({'bootstrap_servers': brokers}, ['events'], batch_size=int(batch_size), concurrency=3)


if client == 'confluent':
    inbox = idem.Inbox(client, psycopg.connect, effect, **options)
    settings = {'bootstrap.servers': brokers, 'group.protocol': os.environ.get('IDEM_GROUP_PROTOCOL', 'classic')}
    inbox.consume(settings, ['events'], batch_size=int(batch_size))
else:
    asyncio.run(consume_async())
