"""One seat per learner and offering."""

import json
from typing import Any

import psycopg
from django.db import connections
from idem import Connection, Inbox, Message

SECRETS = ('payment_method_token', 'card_number', 'pan', 'security_code', 'cvc', 'cvv')
ROW = """(payment_id, call_id, principal_id, offering_id)
    SELECT %(payment_id)s, %(call_id)s, %(principal_id)s, %(offering_id)s"""
SEAT = f'INSERT INTO courses_seat {ROW} ON CONFLICT DO NOTHING'
# A known call_id is no second charge, but the retry of a payment that a failover has lost.
REFUND = f"""INSERT INTO courses_refund {ROW}
    WHERE NOT EXISTS (SELECT FROM courses_seat WHERE call_id = %(call_id)s) ON CONFLICT DO NOTHING"""


def connect() -> Connection:
    parameters = connections['enrollment'].get_connection_params()
    return psycopg.connect(**{**parameters, 'cursor_factory': psycopg.Cursor})


def without_secrets(members: dict[str, Any]) -> dict[str, Any]:
    if members.keys() & SECRETS:
        raise ValueError('the event carries a payment token or card data')
    return members


def give_seat(db: Connection, message: Message) -> None:
    """Writes through db: the ORM's connection is outside the inbox's transaction."""
    without_secrets({name: value for name in SECRETS if (value := message.header(name))})
    event = json.loads(message.value or b'', object_hook=without_secrets)
    if not all(isinstance(event[name], str) for name in ('payment_id', 'call_id', 'principal_id', 'offering_id')):
        raise ValueError('an id is not a string')   # binding it would raise 42804, a deployment fault
    if not db.execute(SEAT, event).rowcount:
        db.execute(REFUND, event)


INBOX = Inbox('enrollment', connect, give_seat, mask=SECRETS)
