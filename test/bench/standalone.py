#!/usr/bin/env python3
"""idem-relay on the plain SQL install, with the workloads and baselines of relay.py."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import figures
from figures import cpu_usec, p50, p99, plural, say, wait_for
from network import Link
from relay import Relay
from sides import FOLDER, LOGICAL, Stopped, less

BUILD = os.path.join(FOLDER, 'stage', 'build')
PORT = os.environ['PGPORT']


class Standalone(Relay):
    def __init__(self, quick):
        super().__init__(quick)
        self.program = None
        # The relay is stopped while a backlog is written, and would lose its session after 45 s.
        self.longest_fill = '30 s'
        self.rows = 100_000 if quick else 200_000
        self.rounds = 3
        self.live_seconds = 5 if quick else 20

    def install(self):
        with open(os.path.join(BUILD, 'idem-plain.sql')) as file:
            self.db.execute(file.read())
        self.db.execute("CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay')")

    def use_brokers(self, kafka):
        self.connect(PORT)

    def connect(self, port):
        """Replaces the relay by one that reaches the database at this port."""
        if self.program:
            self.program.terminate()
            self.program.wait()
        self.program = subprocess.Popen([os.path.join(BUILD, 'idem-relay'), '--brokers', self.kafka.brokers,
                                         '--dbname', f'host=127.0.0.1 port={port} dbname={self.database} user=relay'])
        wait_for('the relay', lambda: self.status('state') == ('running',))

    @contextlib.contextmanager
    def through(self, link):
        self.connect(link.port)
        try:
            yield
        finally:
            self.connect(PORT)

    def clean_up(self):
        if self.program:
            self.program.kill()
        super().clean_up()

    def pid(self):
        return self.program.pid

    def cpu(self):
        """Of the programs and their backend."""
        return cpu_usec(self.pid()) + cpu_usec(self.status('pid')[0])

    def stopped(self):
        """Between two polls, when it holds no lock that TRUNCATE would wait for."""
        def stop():
            os.kill(self.pid(), signal.SIGSTOP)
            if self.db.execute("SELECT FROM pg_stat_activity WHERE usename = 'relay' AND state = 'idle'"
                               " AND now() - state_change > '20 ms'").rowcount:
                return True
            os.kill(self.pid(), signal.SIGCONT)
            return False

        wait_for('a relay at rest', stop)
        return Stopped(self.pid())

    def drain_backlog(self):
        results = self.turns('drain', {'relay': lambda: self.drain(self.rows), 'loop': lambda: self.loop(self.rows)})
        self.faster(f'drain of {self.rows:,} rows, against a loop', *results.values(), 0.8)
        self.figure('memory (MB), against its limit', *less([max(r.memory for r in results['relay']) / 1e6], [60]), 1)

    def burst(self):
        """The relay's plans are made while the leaf is empty, or when it is full."""
        def drain(when_empty):
            topic = self.topic()
            self.db.execute('TRUNCATE idem.outbox; ANALYZE idem.outbox')
            with self.stopped():
                self.fill('idem.outbox', 1, topic=topic, keep=True)
                self.let_go(1)
            with self.stopped():
                rows = self.fill('idem.outbox', self.rows, topic=topic, keep=True)
                if not when_empty:
                    self.db.execute('ANALYZE idem.outbox')
                return self.let_go(rows)

        results = self.turns('burst', {'empty': lambda: drain(True), 'full': lambda: drain(False)})
        self.faster('burst onto an empty leaf, against an ordinary drain', *results.values(), 0.8)

    def fetches(self):
        for partitions in 1, 6:
            with Link(PORT, 0) as link:
                with self.through(link):
                    rows = self.drain(self.rows, self.topic(partitions)).rows
                self.figure(f'payloads fetched per event, {plural(partitions, "partition")}, against its limit',
                            *less([link.payloads() / rows], [1.1]), 1)

    def live_with_cpu(self, live, pid):
        """Latencies from INSERT to consumer at 300 events/s, and the per cent of a core that a process takes."""
        cpu, start = cpu_usec(pid), time.monotonic()
        times = live()
        return times, (cpu_usec(pid) - cpu) / (time.monotonic() - start) / 1e4

    def compare_live(self, where):
        """While Debezium runs."""
        [(walsender,)] = self.logical.execute('SELECT active_pid FROM pg_replication_slots')
        theirs, their_cpu = self.live_with_cpu(lambda: self.live_debezium(300, self.live_seconds), walsender)
        ours, cpu = self.live_with_cpu(lambda: self.live_relay(300, self.live_seconds)[1], self.status('pid')[0])
        for part, measure, goal in ('p50', p50, 1), ('p99', p99, None):
            self.figure(f'INSERT to consumer at 300 events/s{where} (ms), {part}, against Debezium',
                        *less([measure(ours)], [measure(theirs)]), goal)
        self.figure(f"backend at 300 events/s{where} (per cent of a core), against Debezium's walsender",
                    *less([cpu], [their_cpu]), None)

    def distance(self):
        """With 2 ms added to each round trip to the database."""
        def far_drain():
            with self.through(link):
                return self.drain(self.rows)

        def local_drain():
            self.connect(PORT)      # as new as the far one
            return self.drain(self.rows)

        with Link(PORT, 2) as link, Link(LOGICAL['port'], 2) as their_link:
            results = self.turns('distance', {'far': far_drain, 'local': local_drain})
            self.faster('drain 2 ms away, against a local one', *results.values(), 0.8)
            connector = self.start_debezium(port=their_link.port)
            try:
                self.drain_debezium(connector, 200_000)     # warms its JVM
                with self.through(link):
                    self.compare_live(', 2 ms away')
            finally:
                self.stop_debezium(connector)

    def idle(self):
        def used_after(seconds):
            until = time.monotonic() + seconds
            wait_for('time', lambda: time.monotonic() >= until)
            return [cpu_usec(pid) for pid in pids]

        pids = self.pid(), self.status('pid')[0]
        for side, before, after in zip(('program', 'backend'), used_after(5), used_after(10), strict=True):
            self.figure(f'idle {side}: per cent of a core, against its limit', *less([(after - before) / 1e5], [1]), 1)

    def growth(self):
        def drains():
            for _ in range(self.rounds):
                topic = self.topic()
                self.db.execute('CHECKPOINT')
                with self.stopped():
                    rows = self.fill('idem.outbox', self.rows, topic=topic, keep=True)
                    yield self.let_go(rows)

        size = 200_000 if self.quick else 5_000_000
        self.db.execute('TRUNCATE idem.outbox')
        small = list(drains())
        say(f'growth: {size:,} published rows ...')
        for _ in range(0, size, 100_000):
            self.db.execute('CALL hand.fill_published(100000, 400)')
        self.db.execute('VACUUM (ANALYZE) idem.outbox')
        self.faster(f'drain, {size:,} published rows in the table, against none', list(drains()), small, 0.833)
        self.db.execute('TRUNCATE idem.outbox')


if __name__ == '__main__':
    sys.exit(figures.main(Standalone, [
        'drain_backlog', 'burst', 'fetches', 'distance', 'idle', 'snapshot', 'growth']))
