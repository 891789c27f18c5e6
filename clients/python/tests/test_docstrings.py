"""Runs each example of the docstrings, with stand-ins for Kafka and for the providers."""

import ast
import asyncio
import inspect
import json
import logging
import os
import sys
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch
from uuid import uuid4

import idem
import idem.django
import idem.sqlalchemy
import idem.testing
import psycopg
import pytest
from docstrings import examples_of, run_example
from stacks import django
from stand_in import client_with
from support import ASYNC_DATABASE, DATABASE, sql

TABLES = """
SELECT idem.test_reset();
DROP TABLE IF EXISTS orders, top_ups, invoices, points, wallets;
CREATE TABLE orders (order_id uuid PRIMARY KEY, customer bigint);
CREATE TABLE top_ups (id uuid PRIMARY KEY, customer bigint, cents bigint, state text);
CREATE TABLE invoices (invoice_id bigint PRIMARY KEY);
CREATE TABLE points AS SELECT 0 AS balance;
CREATE TABLE wallets (customer bigint PRIMARY KEY, points integer)"""
MESSAGE = idem.Message('shop.orders', 0, 0, 'event', None, b'{"customer": 42}', {'ce_type': 'order-placed'})
ORDERS, POINTS, STATES = 'SELECT count(*) FROM orders', 'TABLE points', 'SELECT state FROM idem.idempotency'

# The docstrings whose examples run one after the other, and then a query with its only value.
CASES = [
    ([idem.once, idem.BadRequest], ORDERS, 3),
    ([idem.once, idem.Database], ORDERS, 3),
    ([idem.aio.once, idem.aio.Database], ORDERS, 1),
    ([idem.emit], 'SELECT aggregate_id FROM idem.outbox, invoices', '7'),
    ([idem.aio.emit], 'SELECT event_type FROM idem.outbox, invoices', 'invoice-due'),
    ([idem.Call, idem.Call.run], 'SELECT (customer, cents, state)::text FROM top_ups', '(42,4990,paid)'),
    ([idem.Call.schedule], STATES, 'IN_PROGRESS'),
    ([idem.aio.Call], STATES, 'COMPLETED'),
    ([idem.Message, idem.Inbox, idem.Inbox.status, idem.Inbox.handle_batch], POINTS, 1),
    ([idem.Inbox, idem.Inbox.consume], POINTS, 1),
    ([idem.Inbox, idem.testing.deliver], POINTS, 2),
    ([idem.aio.Inbox], POINTS, 1),
    ([idem.sqlalchemy.Database], POINTS, 1),
    ([idem.sqlalchemy.AsyncDatabase], POINTS, 1),
]
# These have tests of their own: below, in test_not_sent_example.py, test_subclasses.py, worker.py and django_shop.
OTHERS = [
    idem.Response,
    idem.NotSent,
    idem.django.Database,
    idem.Database.transaction,
    idem.Call.work,
    idem.django.idempotent,
]


class Done(Exception):
    """Ends a consumer that would run for ever."""


@pytest.fixture(autouse=True)
def surroundings():
    """A consumer ends after one message, and a worker after one call."""

    def kafka(*arguments):
        client = client_with([MESSAGE])(*arguments)
        client.mark.side_effect = Done
        return client

    sql(TABLES)
    with (
        patch('idem._inbox.kafka.confluent.ConfluentClient', kafka),
        patch('idem._inbox.kafka.aio.AioClient', kafka),
        patch('idem._requests.pace.Pace.note_answer', side_effect=Done),
    ):
        yield


def names_for(is_async):
    """What the examples take for granted."""
    provider = (AsyncMock if is_async else Mock)(**{'charge.return_value': 'paid', 'send.return_value': 'receipt'})
    return {
        'idem': idem,
        'psycopg': psycopg,
        'json': json,
        'os': os,
        'timedelta': timedelta,
        'Decimal': Decimal,
        'database': ASYNC_DATABASE if is_async else DATABASE,
        'bank': provider,
        'gateway': provider,
    }


@pytest.mark.parametrize(('documented', 'query', 'value'), CASES, ids=[case[0][-1].__qualname__ for case in CASES])
def test_examples(documented, query, value, caplog):
    source = '\n'.join(example for one in documented for example in examples_of(one))
    code = compile(source, 'examples', 'exec', ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    is_async = bool(code.co_flags & inspect.CO_COROUTINE)
    with suppress(Done):
        outcome = eval(code, names_for(is_async))
        if is_async:
            asyncio.run(outcome)
    assert sql(query) == [(value,)]
    assert [line for _, level, line in caplog.record_tuples if level > logging.INFO and 'after Done' not in line] == []


@pytest.mark.parametrize(('before', 'after'), [('pending', 'unknown'), ('paid', 'paid')])
def test_unknown_changes_only_a_pending_row(before, after):
    ((top_up,),) = sql(f"INSERT INTO top_ups VALUES (gen_random_uuid(), 42, 4990, '{before}') RETURNING id")
    with DATABASE.transaction() as db:
        run_example(idem.Call, **names_for(is_async=False)).unknown(db, top_up)
    assert sql('SELECT state FROM top_ups') == [(after,)]


def test_responses_are_replayed_with_their_headers():
    example = run_example(idem.Response, idem=idem)
    for key, response in enumerate([example.created, example.receipt, example.deleted]):
        for _ in range(2):
            replay = idem.once(DATABASE, 'o', 'p', key, None, Mock(return_value=response))
        assert replay[:2] == response[:2]
        assert dict(replay.headers) == {**dict(response.headers), 'idempotent-replayed': 'true'}
    assert dict(example.created.headers) == {'content-type': 'application/json', 'location': '/orders/7'}


def test_django_view_and_consumer(request):
    request.addfinalizer(django().connection.close)  # its pool is small
    from django.db import models
    from django.test import RequestFactory

    class Order(models.Model):
        order_id = models.UUIDField(primary_key=True, default=uuid4)
        customer = models.BigIntegerField()

        class Meta:
            app_label, db_table = 'shop', 'orders'

    class Wallet(models.Model):
        customer = models.BigIntegerField(primary_key=True)
        points = models.IntegerField(default=0)

        class Meta:
            app_label, db_table = 'shop', 'wallets'

    def post(headers):
        order = RequestFactory().post('/orders', {}, 'application/json', headers=headers)
        order.user = SimpleNamespace(pk=42)
        return example.place_order(order).status_code

    with patch.dict(sys.modules, {'shop.models': SimpleNamespace(Order=Order, Wallet=Wallet)}):
        example = run_example(idem.django.Database)
    assert [post({'Idempotency-Key': 'k'}), post({'Idempotency-Key': 'k'}), post({})] == [201, 201, 400]
    assert sql('SELECT customer, payload FROM orders, idem.outbox') == [(42, json.loads(MESSAGE.value))]
    for _ in range(2):
        with pytest.raises(Done):
            example.Command().handle()
    assert sql('TABLE wallets') == [(42, 1)]


def test_no_example_is_left_out():
    tested = {one for documented, *_ in CASES for one in documented}.union(OTHERS)
    in_source = sum(path.read_text().count('```python') for path in Path(idem.__file__).parent.rglob('*.py'))
    assert sum(len(examples_of(one)) for one in tested) == in_source
