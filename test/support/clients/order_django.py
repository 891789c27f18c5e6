"""The README's order in one transaction, with Django.  Usage: order_django.py KEY"""

import sys
import uuid

import django
from django.conf import settings
from django.db import connection, transaction

CLAIM = "SELECT run, attempt, resource_id, status, body FROM idem_try_insert(%s, %s, idem_hash(%s), 'order')"
ORDER = "INSERT INTO orders VALUES (%s, %s, convert_from(%s, 'UTF8')::jsonb)"
EVENT = "SELECT outbox_emit('shop.orders', %s, 'order-placed', %s::jsonb)"
ANSWER = 'SELECT status, body FROM idem_complete(%s, %s, %s, 201, %s::jsonb)'


def place_order(customer, key, body):
    with transaction.atomic(), connection.cursor() as db:
        db.execute(CLAIM, (customer, key, body))
        run, attempt, order, *answer = db.fetchone()
        if run:
            text = '{"order": "%s"}' % order
            db.execute(ORDER, (order, customer, body))
            db.execute(EVENT, (str(order), text))
            db.execute(ANSWER, (customer, key, attempt, text))
            answer = db.fetchone()
    return answer


settings.configure(DATABASES={'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'shop'}})
django.setup()
status, sent = place_order(42, uuid.UUID(sys.argv[1]), b'{"item": "tea"}')
print(status, sent.decode())
