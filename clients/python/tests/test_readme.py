"""The README's listings, pasted into files in their order, as a new user would."""

import os
import subprocess
import sys
from dataclasses import replace
from datetime import timedelta
from importlib.resources import files
from unittest.mock import patch

import idem
import pytest
from databases import administer, empty_database
from fastapi.testclient import TestClient
from listings import listing_of, listings_of
from stand_in import client_with
from support import sql, wait_until

README = 'clients/python/README.md'
TESTS = listing_of(README, 'Tests', 'python')
SERVICE = [listing for listing in listings_of(README, None, 'python') if listing != TESTS]


@pytest.fixture(scope='module', autouse=True)
def shop_database():
    with empty_database() as name, patch.dict(os.environ, PGDATABASE=name):
        administer(files('idem').joinpath('idem-plain.sql').read_bytes(), name)
        administer(f'{"".join(listings_of(README, None, "sql"))} SELECT idem.mark_for_tests()', name)
        yield


def new_shop():
    sql('SELECT idem.test_reset(); TRUNCATE orders, payments')
    sql('UPDATE points SET balance = 0; UPDATE wallets SET cents = 0')
    shop = {}
    exec('\n'.join(SERVICE), shop)
    return shop


def test_service():
    def post(path, key):
        return client.post(path, content='{"item": "tea"}', headers={'Idempotency-Key': key} if key else {})

    messages = [
        idem.Message('shop.orders', 0, offset, kind, None, b'{}', {'ce_type': kind})
        for offset, kind in enumerate(['order-placed', 'order-placed', 'order-lost'])
    ]
    shop = new_shop()
    with patch('idem._inbox.kafka.aio.AioClient', client_with(messages)), TestClient(shop['app']) as client:
        for path in '/orders', '/top-ups':
            first, retry = post(path, path), post(path, path)
            assert (first.status_code, first.json()) == (201, retry.json())
            assert retry.headers['idempotent-replayed'] == 'true'
            assert post(path, None).status_code == 400
        assert sql('SELECT customer FROM orders JOIN idem.outbox ON partition_key = order_id::text') == [(42,)]
        assert sql('SELECT state, cents FROM payments, wallets') == [('paid', 2000)]

        sql("SELECT idem_schedule(42, 'due', 'payment')")
        wait_until(lambda: sql("SELECT state FROM idem.idempotency WHERE idempotency_key = 'due'") == [('COMPLETED',)])
        wait_until(lambda: sql('SELECT message_id FROM idem.dead_letter') == [(b'order-lost',)])
        assert sql('TABLE points') == [(1,)]
        assert client.get('/live').status_code == 200
    assert shop['inbox'].status().state == 'stopped'


@pytest.mark.parametrize(
    ('meanwhile', 'answer', 'status', 'state'),
    [
        ('pending', 'declined', 402, 'declined'),
        ('pending', None, 202, 'unknown'),
        ('paid', None, 202, 'paid'),
        ('paid', 'paid', 201, 'paid'),
    ],
)
def test_top_up_credits_nothing_if_it_is_declined_unknown_or_settled_already(meanwhile, answer, status, state):
    async def send(*_):
        sql(f"UPDATE payments SET state = '{meanwhile}'")
        return answer

    shop = new_shop()
    shop['pay'] = replace(shop['pay'], send=send, timeout=timedelta(minutes=10), dedup_window=timedelta(0))
    assert TestClient(shop['app']).post('/top-ups', json={}, headers={'Idempotency-Key': 'k'}).status_code == status
    assert sql('SELECT state, cents FROM payments, wallets') == [(state, 0)]


def test_its_tests_pass(tmp_path):
    (tmp_path / 'shop.py').write_text('\n'.join(SERVICE))
    (tmp_path / 'test_shop.py').write_text(TESTS)
    done = subprocess.run([sys.executable, '-m', 'pytest', '-q'], cwd=tmp_path, text=True, capture_output=True)
    assert '\n2 passed' in done.stdout, done.stdout + done.stderr
