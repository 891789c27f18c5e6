#!/usr/bin/env python3
"""Figures for sizing a server: disk space per row, the cost of heavy calls, and the delay behind a bulk insert."""

import contextlib
import sys
import time
from collections.abc import Iterator

import figures
import psycopg
from figures import cpu_usec, wait_for
from kafka import status_bytes
from sides import EVENT_BYTES, Sides, less

ROWS = 20_000
MILLION = 1_000_000

SIZE = """
SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class
WHERE oid = %(table)s::regclass OR oid IN (SELECT relid FROM pg_partition_tree(%(table)s::regclass))
"""
RECORD = """
SELECT idem_complete('customer', key, attempt, 201, repeat('x', 100))
FROM CAST(gen_random_uuid() AS text) AS key, idem_try_insert('customer', key, sha256(''), 'pay')
"""
SCHEDULE = """
SELECT count(*) FROM generate_series(1, %s) AS n, idem_schedule('system:receipt', gen_random_uuid(), 'receipt',
    jsonb_build_object('address', 'customer-' || n || '@shop.example', 'order', n), namespace => 'shop/production')
"""
CLAIM_CALLS = """
SELECT count(*) FROM idem_claim_stale('receipt', %s) AS c,
    idem_before_call(c.principal_id, c.idempotency_key, c.attempt, '10 s', '7 days')
"""
COMPLETE_CALLS = """
SELECT count(*) FROM (SELECT * FROM idem.idempotency WHERE state = 'IN_PROGRESS' OFFSET 0) AS r,
    idem_complete(r.principal_id, r.idempotency_key, r.attempt, 201, repeat('x', 100))
"""
EXPIRE_RESPONSES = """
UPDATE idem.idempotency SET response_expires_at = now(), sweep_at = now() WHERE sweep_at < now() + '1 week'
"""
BULK = """
INSERT INTO idem.outbox (topic, partition_key, payload)
SELECT %s, n %% 10000, to_jsonb(repeat('x', %s)) FROM generate_series(1, %s) AS n
"""


class Costs(Sides):
    @contextlib.contextmanager
    def growth(self, name: str, table: str, content: int) -> Iterator[None]:
        """The bytes per row that a block adds to a table and its indexes."""
        self.db.execute(f'TRUNCATE {table}')
        [(before,)] = self.db.execute(SIZE, {'table': table})
        yield
        [(after,)] = self.db.execute(SIZE, {'table': table})
        [(rows,)] = self.db.execute(f'SELECT count(*) FROM {table}')
        self.figure(f'bytes on disk, {name}, against its content', *less([(after - before) / rows], [content]), None)

    def set_fillfactor(self, percent: int) -> None:
        for (leaf,) in self.db.execute("SELECT relid FROM pg_partition_tree('idem.outbox') WHERE isleaf").fetchall():
            self.db.execute(f'ALTER TABLE {leaf} SET (fillfactor = {percent})')

    def disk(self) -> None:
        for fillfactor in 85, 46:   # the default comes last
            self.set_fillfactor(fillfactor)
            with self.growth(f'event published by itself, fillfactor {fillfactor}', 'idem.outbox', EVENT_BYTES):
                for _ in range(15):
                    self.db.execute('VACUUM idem.outbox')   # the run is too short for autovacuum
                    self.live_relay(300, 1)
        with (self.growth('the same under an old snapshot', 'idem.outbox', EVENT_BYTES),
              psycopg.connect(dbname='bench') as old):
            old.execute('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT')
            self.live_relay(300, 10)
        for name, table, content, statement in (
                ('record', 'idem.idempotency', 100, RECORD),
                ('inbox id', 'idem.inbox', 16, "SELECT inbox_apply('wallet', idem_uuid7())"),
                ('once_key', 'idem.outbox_once', 36,
                 f"SELECT outbox_emit('{self.topic()}', 'k', 'e', '1', once_key => gen_random_uuid()::text)")):
            with self.growth(name, table, content):
                for _ in range(ROWS):
                    self.db.execute(statement)

    def keys(self) -> None:
        """A million scheduled calls, in 400 days that each end with the sweep and a vacuum."""
        days, batch = 400, 500
        with self.growth('finished scheduled call', 'idem.idempotency', 36):
            for _ in range(days):
                for _ in range(MILLION // days // batch):
                    self.db.execute(SCHEDULE, (batch,))
                    self.db.execute(CLAIM_CALLS, (batch,))
                    self.db.execute(COMPLETE_CALLS)
                self.db.execute(EXPIRE_RESPONSES)
                self.db.execute('SELECT idem.sweep_records(10000)')
                self.db.execute('VACUUM idem.idempotency')

    def inbox(self) -> None:
        def cost(call: str) -> float:
            before = cpu_usec(self.db.info.backend_pid)
            self.db.execute(f'SELECT {call} FROM generate_series(1, 1000)')
            return float(cpu_usec(self.db.info.backend_pid) - before) / 1000

        rounds = [(cost("inbox_apply_many('many', array_agg(idem_uuid7()))"),
                   cost("count(inbox_apply('one', idem_uuid7()))")) for _ in range(21)]
        self.figure('CPU per id (µs), inbox_apply_many, against inbox_apply', *less(*zip(*rounds, strict=True)), None)

    def memory(self) -> None:
        def cost(call: str, body: str) -> tuple[float, float]:
            with psycopg.connect(dbname='bench') as db:
                db.execute(f'SELECT {call} IS NULL', (body,))
                return status_bytes(db.info.backend_pid, 'VmHWM') / 1e6, cpu_usec(db.info.backend_pid) / 1e6

        members = '{' + ','.join(f'"m{n:07}":1000' for n in range(MILLION)) + '}'
        select = "idem_request_hash('POST', '/', %s::text, exclude => '{trace}')"
        fail = "inbox_fail('c', 't', 0, 0, 'e', value => textsend(%s), max_attempts => 1, mask => '{m0000007}')"
        for name, call, body in (
                ('inbox_fail with a mask', fail, members),
                ('hash with exclude, a million members', select, members),
                ('hash with exclude, an array of zeros', select, '{"a":[' + '0,' * 5 * MILLION + '0]}')):
            for unit, ours, cast in zip(('MB', 's'), cost(call, body), cost('%s::text::jsonb', body), strict=True):
                self.figure(f'{name}, {len(body) / 1e6:.0f} MB ({unit}), against a cast to jsonb',
                            *less([ours], [cast]), None)

    def bulk(self) -> None:
        def delay(rows: int) -> float:
            self.db.execute('TRUNCATE idem.outbox')
            self.db.execute(BULK, (busy, EVENT_BYTES, rows))
            start = time.monotonic()
            event = self.db.execute("SELECT outbox_emit(%s, 'k', 'e', '1')", (other,)).fetchone()
            wait_for('the event', lambda: self.db.execute(
                'SELECT published_at FROM idem.outbox WHERE event_id = %s', event).fetchone()[0])
            return time.monotonic() - start

        busy, other = self.topic(), self.topic()
        self.db.execute('SET synchronous_commit = on')
        alone = [delay(1) for _ in range(3)]
        self.figure('delay of another topic (s) after a million events in one INSERT, against one event',
                    *less([delay(MILLION)], alone), None)


if __name__ == '__main__':
    sys.exit(figures.main(Costs, ['disk', 'keys', 'inbox', 'memory', 'bulk']))
