"""Places an order with the installed package, and prints whether that was a replay."""

import idem
import psycopg


def work(db, order_id):
    db.execute('INSERT INTO orders VALUES (%s)', [order_id])
    idem.emit(db, 'shop.orders', order_id, 'order-placed', {'order': order_id})
    return idem.Response.json(201, {'order': order_id})


response = idem.once(idem.Database(psycopg.connect), 'order', 42, 'key-1', b'{}', work)
print(response.status, 'replayed' if 'idempotent-replayed' in dict(response.headers) else 'first')
