"""What the recipe in Java checks itself, and the other languages leave to idem's package."""

import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from database import column, sql
from steps import Step

from waiting import wait_until


@pytest.fixture(autouse=True)
def only_java(build):
    if build.driver[0] != 'java':
        pytest.skip('idem opens the transactions of this language')


def test_call_inside_a_transaction_is_refused(world, shop):
    world.take(Step('pay', '3ds'))
    [(order, payment)] = sql('SELECT order_id, payment_id FROM payment')
    requests = list(world.requests)
    for words in [
        ('checkout', 'key', '{}', order, 4990, 'pm_good_1', ''),
        ('client_secret', payment),
        ('stop_payment', order),
        ('cancel_order', order),
        ('refund_part', order, 'key', 1),
        ('close_refund', order, 'key', 0),
        ('renew', 42, 'sub-1', '2027-01-01', 990, 'eur', 'cus_1', 'pm_good_1'),
        ('retry_renewal', order, 'key', 'cus_1', 'pm_good_1'),
    ]:
        with world.in_background(), pytest.raises(RuntimeError, match=r'Misuse: .*remove @Transactional'):
            shop.call('in_transaction', *words)
    assert (column('SELECT state FROM orders'), world.requests) == (['placed'], requests)


def set_standby(name):
    with psycopg.connect(autocommit=True) as db:
        db.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        db.execute('SELECT pg_reload_conf()')


def waiting_for_standby(role):
    return column("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = %s", role)


def test_intent_that_the_standby_may_lack_is_not_confirmed(world):
    def commit_again_and_again():
        with psycopg.connect(autocommit=True) as db:
            while not is_over.is_set():
                db.execute("SELECT pg_logical_emit_message(true, 'probe', '')")

    def lose_standby(*_):
        set_standby('absent')
        threads.submit(commit_again_and_again)
        wait_until('commits wait for the standby', lambda: waiting_for_standby(owner))

    [owner], is_over = column('SELECT current_user'), threading.Event()
    world.back_up = lose_standby
    with ThreadPoolExecutor() as threads:
        try:
            paying = threads.submit(world.run, Step('pay', 'good', at=(0, 'before'), inside=(Step('back_up'),)))
            [session] = wait_until('the commit of the intent waits', lambda: waiting_for_standby('shop_app'))
            sql('SELECT pg_cancel_backend(%s)', session)
        finally:
            is_over.set()
            set_standby('')
        paying.result()
    assert (world.requests, world.answers) == (['create'], ['503 operation_in_progress'])
