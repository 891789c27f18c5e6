"""The application around the listings of docs/shards.md, for test/t/install/sharded_service.pl.

Usage: shop.py order TENANT KEY | pay TENANT KEY | load TENANT... | work SHARD

The database ROUTER has the routes, and the provider's ledger.  VIEW is the text of the listing for Django.
"""

import itertools
import json
import os
import signal
import sys
import threading
from datetime import timedelta
from functools import cache, partial
from types import SimpleNamespace

import django
import idem
import psycopg
from django.conf import settings
from django.db import connections
from django.http import HttpResponse
from django.test import RequestFactory

KAFKA = {'bootstrap.servers': os.environ['BROKERS'], 'session.timeout.ms': 6000, 'heartbeat.interval.ms': 500}
SHARDS = {'east': os.environ['EAST'], 'west': os.environ['WEST']}
NOTE = 'INSERT INTO effects (kind, tenant, key) VALUES (%s, %s, %s)'
EMIT = "SELECT outbox_emit('shop.orders', %s::text, 'placed', to_jsonb(%s::text))"

router = psycopg.connect(os.environ['ROUTER'], autocommit=True)


def shard_of(tenant):
    return router.execute('SELECT shard FROM routes WHERE tenant = %s', [tenant]).fetchone()[0]


def tenant_of(message):
    return message.key.decode()


def is_broken(key):
    return router.execute('SELECT FROM broken WHERE key = %s', [key]).rowcount > 0


def credit(db, message):
    key = json.loads(message.value)
    if is_broken(key):
        raise ValueError('broken')
    db.execute(NOTE, ['credit', tenant_of(message), key])


def sell(db, tenant, key):
    """The lock makes the order of a tenant's sales that of its events."""
    db.execute('SELECT pg_advisory_xact_lock(hashtext(%s))', [tenant])
    db.execute(NOTE, ['sale', tenant, key])
    db.execute(EMIT, [tenant, key])


def create_order(request, alias):
    sell(connections[alias].cursor(), request.user.tenant, request.headers['Idempotency-Key'])
    return HttpResponse(status=201)


@cache
def view():
    shards = {shard: {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'postgres',
                      'OPTIONS': psycopg.conninfo.conninfo_to_dict(dsn)} for shard, dsn in SHARDS.items()}
    settings.configure(DATABASES={'default': {}, **shards})
    django.setup()
    names = {'shard_of': shard_of, 'create_order': create_order}
    exec(os.environ['VIEW'], names)
    return names['place_order']


def order(tenant, key):
    place_order = view()
    request = RequestFactory().post('/orders', {}, 'application/json', headers={'Idempotency-Key': key})
    request.user = SimpleNamespace(tenant=tenant, pk=7)
    return place_order(request).status_code


def load(*tenants):
    """Sends each order until it is taken, and an earlier one again."""
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    taken = dict.fromkeys(tenants, 0)
    for tenant in itertools.cycle(tenants):
        if stop.wait(0.1):
            return
        statuses = [order(tenant, f'load-{n}') for n in (taken[tenant], taken[tenant] // 2)]
        assert set(statuses) <= {201, 503}, statuses
        taken[tenant] += statuses[0] == 201


def send(attempt, seconds):
    """The provider knows no repeats, and answers once the test has released its lock."""
    if is_broken(attempt.key):
        raise idem.NotSent
    router.execute('INSERT INTO ledger VALUES (%s)', [attempt.key])
    router.execute('SELECT pg_advisory_xact_lock_shared(1)')
    return 'paid'


def payment(shard):
    def payer(attempt):
        return attempt.principal.partition(':')[0]

    return idem.Call(
        idem.Database(partial(psycopg.connect, SHARDS[shard])), 'payment', namespace='shop',
        timeout=timedelta(minutes=30), dedup_window=timedelta(days=1), backoff=timedelta(milliseconds=1),
        send=send, unknown=lambda db, resource_id: None,
        prepare=lambda db, attempt: db.execute('SELECT enter_tenant(%s)', [payer(attempt)]),
        respond=lambda attempt, result: idem.Response.json(201, {}),
        settle=lambda db, attempt, result: sell(db, payer(attempt), attempt.key))


def pay(tenant, key):
    shard = shard_of(tenant)
    try:
        with psycopg.connect(SHARDS[shard]) as db:
            db.execute('SELECT enter_tenant(%s)', [tenant])
        return payment(shard).run(f'{tenant}:7', key, b'{}').status
    except psycopg.errors.ObjectNotInPrerequisiteState:
        return 503


def work(shard):
    payment(shard).work()


if __name__ == '__main__':
    print({'order': order, 'pay': pay, 'load': load, 'work': work}[sys.argv[1]](*sys.argv[2:]), end='')
