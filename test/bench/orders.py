#!/usr/bin/env python3
"""The README's order at full load, until its event is in Kafka: by hand with Debezium, and with both forms of idem."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property

import figures
from figures import Failed, cpu_usec, family, psql, say, wait_for
from kafka import Progress
from pgbench import Load
from sides import DEBEZIUM_PREFIX, FOLDER, LOGICAL, Sides, less, more, script

BUILD = os.path.join(FOLDER, 'stage', 'build')
CLIENTS = 4
STANDBYS = "pg_stat_replication WHERE application_name = 'walreceiver'"     # not Debezium

SHOP = """
    CREATE ROLE shop LOGIN;
    CREATE TABLE orders (order_id uuid PRIMARY KEY, customer_id bigint NOT NULL, details jsonb NOT NULL);
    GRANT INSERT ON orders TO shop;"""

# pgbench has only numbers as variables, so on all sides the server makes the key and the body of them.
REQUEST = r"""
\set n random(1, 9000000000000000000)
\set customer random(1, 10000)
BEGIN;
"""
KEY = 'md5(:n)::uuid::text'
BODY = """format('{"item": "tea", "price": 4.90, "table": %s}', :customer::text)"""
BUSINESS = f'INSERT INTO orders (order_id, customer_id, details) VALUES (:id, :customer, {BODY}::jsonb);'

WITH_IDEM = REQUEST + rf"""
SELECT outcome, run, attempt, resource_id AS id
FROM idem_try_insert(:customer::text, {KEY}, idem_hash({BODY}), 'order') \gset
{BUSINESS}
SELECT outbox_emit('TOPIC', key => :id::text, event_type => 'order-placed',
    payload => jsonb_build_object('order', :id::text));
SELECT status, headers, body
FROM idem_complete(:customer::text, {KEY}, :attempt, 201, jsonb_build_object('order', :id::text));
COMMIT;
"""

BY_HAND = REQUEST + rf"""
INSERT INTO request (principal_id, idempotency_key, request_hash)
VALUES (:customer::text, {KEY}, sha256(convert_to({BODY}::jsonb::text, 'UTF8')))
ON CONFLICT DO NOTHING RETURNING resource_id AS id \gset
{BUSINESS}
INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
VALUES ('TOPIC', :id::text, 'order-placed', jsonb_build_object('order', :id::text));
UPDATE request SET status = 201, body = convert_to(jsonb_build_object('order', :id::text)::text, 'UTF8')
WHERE principal_id = :customer::text AND idempotency_key = {KEY} RETURNING status, body;
COMMIT;
"""


@dataclass
class Shop:
    """One side: a server, and how orders are placed on it."""

    name: str
    home: str
    database: str
    script: str
    tables: str     # besides orders; each round begins with empty ones
    topic_prefix: str = ''

    def number(self, sql: str) -> float:
        return float(psql(self.database, sql))

    @contextmanager
    def streaming_standby(self) -> Iterator[None]:
        """An asynchronous one, on the same disk."""
        data = os.path.join(FOLDER, 'standby')
        subprocess.run(['pg_basebackup', '-d', self.database, '-D', data, '-R', '-c', 'fast'], check=True)
        subprocess.run(['pg_ctl', '-D', data, '-w', '-l', f'{data}.log', '-o', f'-k {data} -c listen_addresses=',
                        'start'], check=True, stdout=subprocess.DEVNULL)
        try:
            wait_for('the standby', lambda: self.number(f'SELECT count(*) FROM {STANDBYS}') == 1)
            yield
        finally:
            subprocess.run(['pg_ctl', '-D', data, '-m', 'immediate', 'stop'], check=True, stdout=subprocess.DEVNULL)
            shutil.rmtree(data)

    def await_replay(self) -> float:
        """Returns the time at which a standby, if there is one, has replayed all that is committed now."""
        position = psql(self.database, 'SELECT pg_current_wal_flush_lsn()')
        behind = f"SELECT count(*) FROM {STANDBYS} AND (replay_lsn >= '{position}') IS NOT TRUE"
        wait_for('the replay', lambda: self.number(behind) == 0, patience=3600)
        return time.monotonic()

    def server_cpu(self) -> float:
        """Microseconds of all its processes, also of those that have ended, and of the extension's Kafka program."""
        with open(os.path.join(self.home, 'data', 'postmaster.pid')) as file:
            postmaster = int(file.readline())
        wait_for('the end of the sessions', lambda: self.number(
            "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'") == 0)
        with open(f'/proc/{postmaster}/stat') as file:
            ended = sum(map(int, file.read().rsplit(')', 1)[1].split()[13:15]))     # cutime and cstime
        used = ended * 1e6 / os.sysconf('SC_CLK_TCK')
        for child in family(postmaster)[1:]:
            try:
                used += cpu_usec(child)
            except OSError:
                say(f'process {child} has just ended, and is not counted')
        return used


@dataclass
class Round:
    speed: float    # orders a second, until the last event is in Kafka
    cpu: float      # microseconds an order
    wal: float      # bytes an order
    lag: float      # milliseconds from the end of the load until Kafka has all events
    replay: float   # and until a standby has replayed all orders


class Orders(Sides):
    def __init__(self, quick: bool) -> None:
        super().__init__(quick)
        self.rounds, self.seconds = (1, 10) if quick else (3, 60)

    def place(self, shop: Shop, seconds: int) -> Round:
        topic = self.topic(prefix=shop.topic_prefix)
        progress = Progress(self.kafka, topic)
        psql(shop.database, f'TRUNCATE orders, {shop.tables}; CHECKPOINT')
        shop.await_replay()
        position = "SELECT pg_current_wal_insert_lsn() - '0/0'"
        cpu, wal = shop.server_cpu(), shop.number(position)

        start = time.monotonic()
        load = Load(shop.database, [shop.script.replace('TOPIC', topic.removeprefix(shop.topic_prefix))],
                    CLIENTS, seconds=seconds)
        load.finish()
        placed_at = time.monotonic()
        with ThreadPoolExecutor() as threads:
            replayed_at = threads.submit(shop.await_replay)
            wait_for('the events', lambda: progress.records() >= load.transactions)
            end = time.monotonic()

        orders = shop.number('SELECT count(*) FROM orders')
        if progress.records() != orders:
            raise Failed(f'{shop.name}: {progress.records()} events of {orders} orders')
        progress.close()
        result = Round(orders / (end - start), (shop.server_cpu() - cpu) / orders,
                       (shop.number(position) - wal) / orders, (end - placed_at) * 1000,
                       (replayed_at.result() - placed_at) * 1000)
        say(f'{shop.name}, {seconds} s: {result}')
        return result

    @cached_property
    def shops(self) -> tuple[Shop, Shop, Shop]:
        hand = Shop('by hand', f'{FOLDER}/logical', f"host='{FOLDER}/logical' port={LOGICAL['port']} dbname=bench",
                    BY_HAND, 'request, outbox', DEBEZIUM_PREFIX)
        of_idem = 'idem.idempotency, idem.outbox'
        extension = Shop('extension', FOLDER, 'dbname=bench', WITH_IDEM, of_idem)
        plain = Shop('plain install', f'{FOLDER}/plain', f"host='{FOLDER}/plain' dbname=postgres", WITH_IDEM, of_idem)
        psql(extension.database, 'TRUNCATE hand.outbox')    # or its vacuum would count
        psql(hand.database, SHOP + script('orders.sql'))
        psql(plain.database, '', '-f', os.path.join(BUILD, 'idem-plain.sql'))
        psql(plain.database, "CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay')")
        for shop in extension, plain:
            psql(shop.database, SHOP + "SELECT idem.grant_rights('application', 'shop')")
        return hand, extension, plain

    def compare_shops(self, hand: Shop, extension: Shop, plain: Shop) -> None:
        shops = [hand, extension, plain]
        rounds: dict[str, list[Round]] = {shop.name: [] for shop in shops}
        for shop in shops:
            self.place(shop, 5)     # warms up
        for number in range(self.rounds):
            for shop in shops[number:] + shops[:number]:
                rounds[shop.name].append(self.place(shop, self.seconds))

        theirs = rounds[hand.name]
        for shop, goal in (extension, 1), (plain, 0.45):
            ours = rounds[shop.name]
            self.figure_of_rounds(f'{shop.name}: orders a second', [r.speed for r in ours], [r.speed for r in theirs],
                                  goal)
            for field, what in ('cpu', 'CPU an order (µs)'), ('wal', 'WAL an order (bytes)'), ('lag', 'lag (ms)'):
                self.figure(f'{shop.name}: {what}',
                            *less([getattr(r, field) for r in ours], [getattr(r, field) for r in theirs]), None)

    def compare_standbys(self, hand: Shop, extension: Shop, plain: Shop) -> None:
        """The goal is the handwritten side's lag, plus a second."""
        rounds = {}
        for shop in hand, extension, plain:
            psql(shop.database, f'TRUNCATE orders, {shop.tables}')      # so that there is little to copy
            with shop.streaming_standby():
                rounds[shop.name] = self.place(shop, self.seconds)

        theirs = rounds[hand.name]
        for shop in extension, plain:
            ours = rounds[shop.name]
            self.figure(f'{shop.name}: orders a second with a standby', *more([ours.speed], [theirs.speed]), None)
            self.figure(f'{shop.name}: replay lag (ms)', ours.replay, theirs.replay,
                        (theirs.replay + 1000) / ours.replay, 1)

    def measure(self, compare: Callable[[Shop, Shop, Shop], None]) -> None:
        connector = self.start_debezium()
        try:
            self.drain_debezium(connector, 500_000)     # warms its JVM
            hand, extension, plain = self.shops
            assert self.kafka
            with subprocess.Popen([os.path.join(BUILD, 'idem-relay'), '--brokers', self.kafka.brokers,
                                   '--dbname', f'{plain.database} user=relay']) as relay:
                try:
                    compare(hand, extension, plain)
                finally:
                    relay.terminate()
        finally:
            self.stop_debezium(connector)

    def orders(self) -> None:
        self.measure(self.compare_shops)

    def standby(self) -> None:
        self.measure(self.compare_standbys)


if __name__ == '__main__':
    sys.exit(figures.main(Orders, ['orders', 'standby']))
