#!/usr/bin/env python3
"""The extension's relay, idem-relay and a warm, tuned Debezium, by turns on one Kafka."""

import sys

import figures
from figures import p50, p99
from relay import Relay
from sides import less
from standalone import Standalone

FORMS = 'extension', 'idem-relay'
# Each side gets a backlog that takes it over ten seconds.  On a slow machine, that of idem-relay is cut short.
BACKLOGS = {'extension': 1_500_000, 'idem-relay': 900_000, 'Debezium': 900_000}

# The times of an event that live.c prints, and the figures between them, each with its goal.
WRITTEN, COMMITTED, RECEIVED = 1, 2, 3
LATENCIES = [
    ('INSERT to consumer', WRITTEN, RECEIVED, p50, 1),
    ('INSERT to consumer', WRITTEN, RECEIVED, p99, 1),
    ("the writer's transaction", WRITTEN, COMMITTED, p50, None),
]


class Relays(Relay):
    def __init__(self, quick):
        super().__init__(quick)
        self.rounds = 1 if quick else 3
        self.live_seconds = 2 if quick else 10
        self.backlogs = {side: rows // 20 if quick else rows for side, rows in BACKLOGS.items()}
        self.standalone = Standalone(quick)
        self.standalone.database = 'plain'
        self.connector = None

    def prepare(self):
        super().prepare()
        self.standalone.create_database(self.kafka)
        self.connector = self.start_debezium()
        self.drain_debezium(self.connector, self.backlogs['Debezium'])      # its JVM gets twice as fast with time
        self.empty_outboxes()

    def clean_up(self):
        if self.connector:
            self.stop_debezium(self.connector)
        self.standalone.clean_up()
        super().clean_up()

    def empty_outboxes(self):
        """Otherwise, the vacuum of one side would count for the next."""
        for db, table in (self.db, 'idem.outbox'), (self.standalone.db, 'idem.outbox'), (self.logical, 'outbox'):
            db.execute(f'TRUNCATE {table}')
            db.execute('CHECKPOINT')

    def drain_backlog(self):
        drains = {'extension': self.drain, 'idem-relay': self.standalone.drain,
                  'Debezium': lambda rows: self.drain_debezium(self.connector, rows)}

        def drain(side):
            result = drains[side](self.backlogs[side])
            self.empty_outboxes()
            return result

        results = self.turns('drain', {side: lambda side=side: drain(side) for side in drains})
        megabytes = {side: [result.memory / 1e6 for result in results[side]] for side in results}
        for form in FORMS:
            self.faster(f'{form}: drain, against Debezium', results[form], results['Debezium'], 1.5)
            self.figure(f'{form}: memory in a drain (MB), against Debezium',
                        *less(megabytes[form], megabytes['Debezium']), None)
        shortest = min(result.rows / result.speed for side in results for result in results[side])
        self.figure('the shortest drain (s), against ten seconds', shortest, 10, shortest / 10, 1)

    def latency(self):
        for rate, connections in (300, 4), (2000, 16):
            times = {side: [] for side in BACKLOGS}
            for _ in range(self.rounds):
                for form, relay in zip(FORMS, (self, self.standalone), strict=True):
                    times[form].append(relay.times_of_relay(rate, self.live_seconds, connections))
                times['Debezium'].append(self.times_of_debezium(rate, self.live_seconds, connections))
            for form in FORMS:
                for name, start, end, measure, goal in LATENCIES:
                    ours, theirs = ([measure([(event[end] - event[start]) * 1000 for event in events])
                                     for events in times[side]] for side in (form, 'Debezium'))
                    self.figure_of_rounds(
                        f'{form}: {name} at {rate:,} events/s (ms), {measure.__name__}, against Debezium',
                        ours, theirs, goal, less_is_better=True)


if __name__ == '__main__':
    sys.exit(figures.main(Relays, ['drain_backlog', 'latency']))
