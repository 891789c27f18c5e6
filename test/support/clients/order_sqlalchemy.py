"""The README's order in one transaction, with SQLAlchemy.  Usage: order_sqlalchemy.py KEY"""

import sys
import uuid

from sqlalchemy import create_engine, text

CLAIM = text("SELECT * FROM idem_try_insert(:customer, :key, idem_hash(:body), 'order')")
# A cast is written as CAST: text() finds no parameter in ":answer::jsonb".
ORDER = text("INSERT INTO orders VALUES (:order, :customer, CAST(convert_from(:body, 'UTF8') AS jsonb))")
EVENT = text("SELECT outbox_emit('shop.orders', :order, 'order-placed', CAST(:answer AS jsonb))")
ANSWER = text('SELECT * FROM idem_complete(:customer, :key, :attempt, 201, CAST(:answer AS jsonb))')


def place_order(engine, customer, key, body):
    values = {'customer': customer, 'key': key, 'body': body}
    with engine.begin() as db:
        answer = db.execute(CLAIM, values).one()
        if answer.run:
            order = str(answer.resource_id)
            values.update(attempt=answer.attempt, order=order, answer='{"order": "%s"}' % order)
            db.execute(ORDER, values)
            db.execute(EVENT, values)
            answer = db.execute(ANSWER, values).one()
    return answer


sent = place_order(create_engine('postgresql+psycopg://'), 42, uuid.UUID(sys.argv[1]), b'{"item": "tea"}')
print(sent.status, sent.body.decode())
