"""One seat per learner and offering."""

import json

import psycopg
from django.db import connections
from idem import Connection, Inbox, Message

ROW = '(payment_id, principal_id, offering_id) VALUES (%(payment_id)s, %(principal_id)s, %(offering_id)s)'


def connect() -> Connection:
    parameters = connections['enrollment'].get_connection_params()
    return psycopg.connect(**{**parameters, 'cursor_factory': psycopg.Cursor})


def give_seat(db: Connection, message: Message) -> None:
    """Writes through db: the ORM's connection is outside the inbox's transaction."""
    event = json.loads(message.value or b'')
    if not db.execute(f'INSERT INTO courses_seat {ROW} ON CONFLICT ON CONSTRAINT one_seat DO NOTHING', event).rowcount:
        db.execute(f'INSERT INTO courses_refund {ROW}', event)


INBOX = Inbox('enrollment', connect, give_seat, mask=['payment_method_token'])
