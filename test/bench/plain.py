#!/usr/bin/env python3
"""The README's order and a body's hash, in the plain SQL install and in the extension, in CPU time of the backend."""

import json
import os
import statistics
import subprocess
import sys
import uuid
from collections.abc import Callable
from functools import partial

import figures
import psycopg
from figures import Failed, cpu_usec, psql

EXTENSION = 'dbname=postgres'
PLAIN = f"dbname=postgres host='{os.environ['BENCH_FOLDER']}/plain'"
BODY = '{"item": "tea", "price": 4.90}'
CALLS = 100     # in each turn


class Shop:
    """A session of the application, with prepared statements."""

    def __init__(self, database: str) -> None:
        self.connection = psycopg.connect(database, user='shop', prepare_threshold=0)
        self.key = ''

    def claim(self, wanted: str) -> tuple[int, uuid.UUID]:
        [(outcome, _, attempt, order, *_)] = self.connection.execute(
            "SELECT outcome, run, attempt, resource_id, status, headers, body "
            "FROM idem_try_insert(%s, %s, idem_hash(%s), 'order')",
            (42, self.key, BODY))
        if outcome != wanted:
            raise Failed(f'{outcome} instead of {wanted}')
        return attempt, order

    def order(self) -> None:
        self.key = str(uuid.uuid4())
        attempt, order = self.claim('STARTED')
        self.connection.execute('INSERT INTO orders (order_id, customer_id, details) VALUES (%s, %s, %s)',
                                (order, 42, BODY))
        self.connection.execute(
            "SELECT outbox_emit('shop.orders', key => %s, event_type => 'order-placed', "
            "payload => jsonb_build_object('order', %s))",
            (order, order))
        self.connection.execute(
            "SELECT status, headers, body FROM idem_complete(%s, %s, %s, 201, jsonb_build_object('order', %s))",
            (42, self.key, attempt, order))
        self.connection.commit()

    def replay(self) -> None:
        self.claim('REPLAY')
        self.connection.commit()

    def hash(self, body: str, mode: str) -> None:
        self.connection.execute('SELECT idem_hash(%s::text, mode => %s::text)', (body, mode))

    def cost(self, transaction: Callable[[Shop], None]) -> float:
        before = cpu_usec(self.connection.info.backend_pid)
        for _ in range(CALLS):
            transaction(self)
        return float(cpu_usec(self.connection.info.backend_pid) - before) / CALLS


class Plain(figures.Bench):
    def prepare(self) -> None:
        subprocess.run(['make', '-s', 'idem-plain.sql'], check=True)
        psql(PLAIN, 'CREATE ROLE idem_owner LOGIN; ALTER DATABASE postgres OWNER TO idem_owner')
        psql(PLAIN, '', '-U', 'idem_owner', '-f', 'idem-plain.sql')
        psql(EXTENSION, 'CREATE EXTENSION idem')
        for database in PLAIN, EXTENSION:
            psql(database, """
                CREATE TABLE orders (order_id uuid PRIMARY KEY, customer_id bigint NOT NULL, details jsonb NOT NULL);
                CREATE ROLE shop LOGIN; GRANT INSERT ON orders TO shop;
                SELECT idem.grant_rights('application', 'shop')""")

    def compare(self, name: str, work: Callable[[Shop], None]) -> None:
        shops = Shop(PLAIN), Shop(EXTENSION)
        for shop in shops:
            shop.order()    # for the replay
        _warm_up, *turns = ([shop.cost(work) for shop in shops] for _ in range(16 if self.quick else 62))
        self.figure(f'backend CPU (µs) of {name}, plain install against extension',
                    statistics.median(plain for plain, _ in turns),
                    statistics.median(extension for _, extension in turns),
                    statistics.median(extension / plain for plain, extension in turns), None)

    def order(self) -> None:
        self.compare('an order', Shop.order)
        self.compare('its replay', Shop.replay)

    def hash(self) -> None:
        for items, mode in (1, 'exact'), (10, 'exact'), (40, 'exact'), (40, 'raw'):
            cart = json.dumps([{'item': f'tea-{n}', 'price': 4.9, 'count': n} for n in range(items)])
            self.compare(f'the {mode} hash of {items} items, {len(cart)} bytes',
                         partial(Shop.hash, body=cart, mode=mode))


if __name__ == '__main__':
    sys.exit(figures.main(Plain, ['order', 'hash']))
