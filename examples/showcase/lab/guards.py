"""Each hop twice: as most teams write it, and with its guard.

A run calls one of each pair, and the page shows them as they stand here, so lines
are short.  "db" is a connection on which a transaction is open.
"""

import json
import uuid

from confluent_kafka import Producer
from psycopg.types.json import Jsonb


# The key: from the app to the API

def order_per_request(db, request, place):
    order = str(uuid.uuid4())
    place(order)
    return 201, [], json.dumps({'order': order}).encode()


def order_per_key(db, request, place):
    who = (request.customer, request.key)
    claim = db.execute(
        "SELECT * FROM idem_try_insert(%s, %s, idem_hash(%s))",
        (*who, request.body)).fetchone()
    if claim.run:
        order = str(claim.resource_id)
        place(order)
        claim = db.execute(
            "SELECT * FROM idem_complete(%s, %s, %s, 201, %s)",
            (*who, claim.attempt, Jsonb({'order': order}))).fetchone()
    # a key that is known gets the first answer again
    return claim.status, claim.headers, claim.body


# The outbox: from the database to Kafka

class TellKafkaAfterwards:
    def in_the_transaction(self, db, event):
        pass

    def after_the_answer(self, kafka, event):
        kafka.produce(
            'shop.orders', json.dumps(event), event['customer'],
            headers={'ce_id': f"order-{event['order']}:placed"})
        kafka.flush()


class Outbox:
    def in_the_transaction(self, db, event):
        db.execute(
            "SELECT outbox_emit('shop.orders', %s, 'placed', %s)",
            (event['customer'], Jsonb(event)))

    def after_the_answer(self, kafka, event):
        pass  # the relay of idem sends what was committed


# Numbered messages: from the database to Kafka

def plain_producer(settings):
    return Producer(settings)


def numbering_producer(settings):
    # Kafka drops a message whose number it has seen
    return Producer({**settings, 'enable.idempotence': True})


# The inbox: from Kafka to the wallet

def apply_each_delivery(db, event_id, effect):
    effect()


def apply_each_event_once(db, event_id, effect):
    row = db.execute(
        "SELECT inbox_apply('wallet', %s) AS is_new",
        (event_id,)).fetchone()
    if row.is_new:
        effect()


# The cause as the key: in the wallet

def pay_when_told(db, event):
    db.execute(
        "UPDATE wallet SET rupees = rupees + 50"
        " WHERE customer = %s", (event['customer'],))


def pay_once_per_order(db, event):
    # order_id is the primary key of cashback
    added = db.execute(
        "INSERT INTO cashback (order_id, customer)"
        " VALUES (%s, %s) ON CONFLICT (order_id) DO NOTHING",
        (event['order'], event['customer']))
    if added.rowcount == 1:
        pay_when_told(db, event)


# guard: (as most teams write it, with the guard)
PAIRS = {
    'key': (order_per_request, order_per_key),
    'outbox': (TellKafkaAfterwards, Outbox),
    'producer': (plain_producer, numbering_producer),
    'inbox': (apply_each_delivery, apply_each_event_once),
    'cause': (pay_when_told, pay_once_per_order),
}
