#!/usr/bin/python3
"""idem-relay on the plain SQL install, with the workloads and baselines of relay.py."""

import os
import subprocess
import sys
import time

import figures
from figures import cpu_usec, p50, p99, say, wait_for
from relay import Relay
from sides import FOLDER, Stopped, less

BUILD = os.path.join(FOLDER, 'stage', 'build')


class Standalone(Relay):
    def __init__(self, quick):
        super().__init__(quick)
        self.program = None
        # The relay is stopped while a backlog is written, and would lose its session after 45 s.
        self.rows = 100_000 if quick else 200_000
        self.rounds = 3
        self.live_seconds = 5 if quick else 20

    def install(self):
        with open(os.path.join(BUILD, 'idem-plain.sql')) as file:
            self.db.execute(file.read())
        self.db.execute("CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay')")

    def use_brokers(self, kafka):
        self.program = subprocess.Popen(
            [os.path.join(BUILD, 'idem-relay'), '--dbname', 'dbname=bench user=relay', '--brokers', kafka.brokers])
        wait_for('the relay', lambda: self.status('state') == ('running',))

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
        wait_for('a relay at rest', lambda: self.db.execute(
            "SELECT FROM pg_stat_activity WHERE usename = 'relay' AND state = 'idle'"
            " AND now() - state_change BETWEEN '20 ms' AND '30 ms'").rowcount)
        return Stopped(self.pid())

    def drain_backlog(self):
        results = self.turns('drain', {'relay': lambda: self.drain(self.rows), 'loop': lambda: self.loop(self.rows)})
        self.faster(f'drain of {self.rows:,} rows, against a loop', *results.values(), 0.8)
        self.figure('memory (MB), against its limit', *less([max(r.memory for r in results['relay']) / 1e6], [60]), 1)

    def debezium(self):
        connector = self.start_debezium(tuned=True)
        try:
            self.drain_debezium(connector, 500_000)     # warms its JVM
            results = self.turns('drain', {'relay': lambda: self.drain(self.rows),
                                           'Debezium': lambda: self.drain_debezium(connector, self.rows)})
            theirs = self.live_debezium(300, self.live_seconds)
        finally:
            self.stop_debezium(connector)
        self.faster(f'drain of {self.rows:,} rows, against Debezium, warm and tuned', *results.values(), 1.5)
        cpu = self.cpu()
        ours = self.live_relay(300, self.live_seconds)[1]
        say(f'live: {(self.cpu() - cpu) / 300 / (self.live_seconds + 1):.0f} us of CPU an event')
        for part, measure, goal in ('p50', p50, 0.5), ('p99', p99, None):
            self.figure(f'INSERT to consumer at 300 events/s (ms), {part}, against Debezium',
                        *less([measure(ours)], [measure(theirs)]), goal)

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
                    self.fill('idem.outbox', self.rows, topic=topic, keep=True)
                    yield self.let_go(self.rows)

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
    sys.exit(figures.main(Standalone, ['drain_backlog', 'debezium', 'idle', 'snapshot', 'growth']))
