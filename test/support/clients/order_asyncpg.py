"""The README's order in one transaction, with asyncpg.  Usage: order_asyncpg.py KEY"""

import asyncio
import sys
import uuid

import asyncpg

CLAIM = "SELECT * FROM idem_try_insert($1, $2, idem_hash($3::bytea), 'order')"
ORDER = "INSERT INTO orders VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)"
EVENT = "SELECT outbox_emit('shop.orders', $1, 'order-placed', $2)"
ANSWER = 'SELECT * FROM idem_complete($1, $2, $3, 201, $4::jsonb)'


async def place_order(db, customer, key, body):
    owner = str(customer), str(key)             # ids of idem as text
    async with db.transaction():
        answer = await db.fetchrow(CLAIM, *owner, body)
        if answer['run']:
            order = str(answer['resource_id'])
            text = '{"order": "%s"}' % order
            await db.execute(ORDER, order, customer, body)
            await db.execute(EVENT, order, text)
            answer = await db.fetchrow(ANSWER, *owner, answer['attempt'], text)
    return answer


async def main():
    db = await asyncpg.connect()
    sent = await place_order(db, 42, uuid.UUID(sys.argv[1]), b'{"item": "tea"}')
    print(sent['status'], sent['body'].decode())

asyncio.run(main())
