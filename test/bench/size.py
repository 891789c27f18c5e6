#!/usr/bin/env python3
"""What a start, a scrape, an order and the sweep cost at one and at ten million rows in each table, in both forms."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import figures
import psycopg
from figures import Failed, p50, psql, say, wait_for
from kafka import Kafka

FOLDER = Path(os.environ['BENCH_FOLDER'])
BUILD = FOLDER / 'stage' / 'build'
PATIENCE = 900      # seconds
ORDER = 'SELECT size.place_order()'
WAL = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint"
DISK = """
SELECT sum(pg_relation_size(oid))::bigint FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relname ~ %s
"""

Costs = Iterator[tuple[str, float]]


class Server:
    """The server of one form, with a session in the database that is measured."""

    form: str
    home: Path

    def __init__(self, brokers: str) -> None:
        self.brokers = brokers
        self.admin = f"host='{self.home}' dbname=postgres"
        self.database = f"host='{self.home}' dbname=bench"

    def install(self) -> None:
        raise NotImplementedError

    def set(self, name: str, value: str) -> None:
        raise NotImplementedError

    def start_relay(self) -> None:
        raise NotImplementedError

    def end_relay(self) -> None:
        raise NotImplementedError

    def stop_relay(self) -> None:
        """Its backend reports its pages before it leaves pg_stat_activity."""
        self.end_relay()
        self.wait("SELECT count(*) = 0 FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, application_name)")

    def create_database(self) -> None:
        psql(self.admin, 'CREATE DATABASE bench')
        self.db = psycopg.connect(self.database, autocommit=True)
        self.install()
        self.set('retention_at', self.value("SELECT to_char(now() + '12 h', 'HH24:00')"))
        psql(self.database, '', '-f', 'test/bench/size.sql')

    def drop_database(self) -> None:
        self.end_relay()
        self.db.close()
        psql(self.admin, 'DROP DATABASE bench (FORCE)')

    def configure(self, name: str, value: str) -> None:
        psql(self.admin, f"ALTER SYSTEM SET {name} = '{value}'; SELECT pg_reload_conf()")

    def restart(self, mode: str) -> None:
        self.db.close()
        subprocess.run(['pg_ctl', 'restart', '-s', '-m', mode, '-t', str(PATIENCE), '-D', self.home / 'data',
                        '-l', self.home / 'server.log'], check=True)
        self.db = psycopg.connect(self.database, autocommit=True)

    def value(self, sql: str, *parameters: object) -> Any:
        return self.db.execute(sql, parameters or None).fetchall()[0][0]

    def milliseconds(self, sql: str) -> float:
        start = time.monotonic()
        self.db.execute(sql)
        return (time.monotonic() - start) * 1000

    def wait(self, sql: str) -> None:
        wait_for(sql, lambda: self.value(sql), PATIENCE)

    def publish_one(self) -> None:
        event = self.value("SELECT outbox_emit('orders', 'one', 'order-placed', '{}')")
        self.wait(f"SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '{event}'")


class Extension(Server):
    form = 'extension'
    home = FOLDER

    def install(self) -> None:
        self.db.execute('CREATE EXTENSION idem')
        self.configure('idem.kafka_brokers', self.brokers)

    def set(self, name: str, value: str) -> None:
        loaded = self.value('SELECT pg_conf_load_time()')
        self.configure(f'idem.{name}', value)
        self.wait(f"SELECT pg_conf_load_time() > '{loaded}'")

    def start_relay(self) -> None:
        self.db.execute("ALTER SYSTEM SET idem.databases = 'bench'")
        self.db.execute('SELECT pg_reload_conf()')

    def end_relay(self) -> None:
        self.configure('idem.databases', '')


class Plain(Server):
    form = 'plain'
    home = FOLDER / 'plain'
    program: subprocess.Popen[bytes] | None = None

    def install(self) -> None:
        psql(self.database, '', '-f', BUILD / 'idem-plain.sql')

    def set(self, name: str, value: str) -> None:
        self.db.execute(
            'INSERT INTO idem.settings VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET value = excluded.value',
            (name, value))

    def start_relay(self) -> None:
        self.program = subprocess.Popen([BUILD / 'idem-relay', '--brokers', self.brokers, '--dbname', self.database])

    def end_relay(self) -> None:
        if self.program:
            self.program.kill()
            self.program.wait()


def disk(server: Server, count: int) -> Costs:
    """On empty tables, since an index that was just built has room for many rows."""
    tables = {'a record': '^idempotency', 'an event': '^outbox', 'an inbox id': '^inbox'}
    before = {row: server.value(DISK, names) for row, names in tables.items()}
    server.start_relay()
    server.publish_one()
    for _ in range(count):
        server.db.execute(ORDER)
    server.publish_one()
    server.stop_relay()
    wal = server.value(WAL)
    for _ in range(count):
        server.db.execute("SELECT inbox_apply('loyalty', idem_uuid7())")
    yield 'WAL bytes of an inbox id', (server.value(WAL) - wal) / count
    for row, names in tables.items():
        yield f'disk bytes of {row}', (server.value(DISK, names) - before[row]) / count


def fill(server: Server, rows: int) -> None:
    """The state before a daily sweep.  Meanwhile, the server writes no WAL for the rows."""
    loads = [f'CALL size.fill_records({rows}, {rows // 4})', f'CALL size.fill_events({rows}, 5)',
             f'CALL size.fill_ids({rows})']
    # After all loads, whose snapshots would keep pages from becoming all-visible.
    vacuums = [f'VACUUM ANALYZE idem.{table}' for table in ('idempotency', 'outbox', 'inbox')]
    server.configure('wal_level', 'minimal')
    server.restart('fast')
    with ThreadPoolExecutor() as pool:
        for scripts in loads, vacuums:
            list(pool.map(lambda script: psql(server.database, script), scripts))
    server.configure('wal_level', 'replica')
    server.restart('fast')


def first_event(server: Server) -> Costs:
    """The pages are without indexes, since idem-relay reads those at each poll, however long this takes."""
    start = time.monotonic()
    server.start_relay()
    server.publish_one()
    yield 'ms to the first event without a stored position', (time.monotonic() - start) * 1000
    server.wait('SELECT size.position_is_stored()')
    server.stop_relay()
    server.db.execute('CHECKPOINT')
    server.db.execute('CALL size.emit_ahead()')
    server.restart('immediate')

    started = server.value('SELECT now()')
    server.start_relay()
    server.wait('SELECT published > 0 FROM idem.relay_state()')
    server.stop_relay()
    yield 'pages to the first event after a crash', server.value('SELECT size.pages_so_far(%s)', r'^outbox_\d+$')
    published = server.value('SELECT published_at FROM idem.outbox ORDER BY seq DESC LIMIT 1')
    yield 'ms to the first event after a crash', (published - started).total_seconds() * 1000


def orders(server: Server, count: int) -> Costs:
    """The WAL includes the relay's marks."""
    server.start_relay()
    server.publish_one()
    for setting, when in ('off', 'without full pages'), ('on', 'just after a checkpoint'):
        server.configure('full_page_writes', setting)
        server.db.execute('CHECKPOINT')
        wal = server.value(WAL)
        times = [server.milliseconds(ORDER) for _ in range(count)]
        server.publish_one()
        yield f'WAL bytes of an order, {when}', (server.value(WAL) - wal) / count
    yield 'ms of an order', p50(times)
    yield 'pages of an order', p50([server.value('SELECT size.pages_of(%s)', ORDER) for _ in range(101)])


def scrape(server: Server) -> Costs:
    server.db.execute('CALL size.hold_event()')
    server.publish_one()
    server.wait('SELECT held_keys = 1 FROM idem.relay_state()')
    server.wait('SELECT waiting = 1 FROM idem.relay_status')
    yield 'ms of a scrape with a stuck event', p50([server.milliseconds('TABLE idem.metrics') for _ in range(11)])
    yield 'pages of a scrape with a stuck event', server.value("SELECT size.pages_of('TABLE idem.metrics')")
    server.stop_relay()


def sweep(server: Server) -> Costs:
    """Three sweeps beside an open snapshot.  The retentions let each remove one kind of row."""
    for row, table, column, events_for, ids_for in (
            ('record', 'idempotency', 0, '30d', '30d'), ('event', 'outbox', 2, '3d', '30d'),
            ('inbox id', 'inbox', 3, '30d', '8d')):
        server.set('event_retention', events_for)
        server.set('inbox_retention', ids_for)
        server.db.execute('CHECKPOINT')
        pages_so_far = f"SELECT size.pages_so_far('^{table}')"
        with psycopg.connect(server.database) as dump:
            dump.execute('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1')
            pages, wal, start = server.value(pages_so_far), server.value(WAL), time.monotonic()
            removed = server.db.execute('CALL idem_sweep()').fetchall()[0][column]
            seconds = time.monotonic() - start
        if not removed:
            raise Failed(f'the sweep has removed no {row}')
        yield f'ms of 1,000 swept {row}s', seconds * 1e6 / removed
        yield f'pages of 1,000 swept {row}s', (server.value(pages_so_far) - pages) * 1000 / removed
        yield f'WAL bytes of a swept {row}', (server.value(WAL) - wal) / removed

        server.db.execute('CHECKPOINT')
        wal = server.value(WAL)
        server.db.execute(f'VACUUM idem.{table}')
        yield f'WAL bytes of the vacuum, for a swept {row}', (server.value(WAL) - wal) / removed


class Size(figures.Bench):
    kafka: Kafka | None = None

    def prepare(self) -> None:
        self.kafka = Kafka(FOLDER, os.environ['BENCH_KAFKA_JARS'])
        self.kafka.create_topic('orders')

    def clean_up(self) -> None:
        if self.kafka:
            self.kafka.stop()

    def costs(self, server: Server, rows: int) -> Costs:
        count = 300 if self.quick else 2000
        server.create_database()
        try:
            yield from disk(server, count)
            start = time.monotonic()
            fill(server, rows)
            say(f'{server.form}, {rows:,} rows: filled in {time.monotonic() - start:.0f} s')
            yield from first_event(server)
            yield from orders(server, count)
            yield from scrape(server)
            yield from sweep(server)
        finally:
            server.drop_database()

    def compare(self, server: Server) -> None:
        small, large = (75_000, 750_000) if self.quick else (1_000_000, 10_000_000)
        baseline = {}
        for name, cost in self.costs(server, small):
            say(f'{server.form}, {small:,} rows: {name}: {cost:,.2f}')
            baseline[name] = cost
        for name, cost in self.costs(server, large):
            self.figure(f'{server.form}: {name}, {large:,} rows against {small:,}', cost, baseline[name],
                        baseline[name] / cost if cost else 1, 0.667 if name.startswith('pages') else None)

    def extension(self) -> None:
        self.compare(Extension(self.kafka.brokers))

    def plain(self) -> None:
        self.compare(Plain(self.kafka.brokers))


if __name__ == '__main__':
    sys.exit(figures.main(Size, ['extension', 'plain']))
