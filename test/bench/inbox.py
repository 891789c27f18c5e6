"""The packages' consumers against handwritten ones, from Kafka to the database.

Each program in consumers/ reads a backlog until it is killed.  Its rate comes from the table, and its CPU time and
memory from the kernel.
"""

import os
import subprocess
import sys
import time
import uuid
from contextlib import contextmanager
from typing import NamedTuple

import psycopg
from confluent_kafka import Producer
from figures import PATIENCE, Bench, Failed, cpu_usec, main, psql, say, wait_for
from kafka import Kafka, status_bytes
from network import Link

TABLES = """
CREATE EXTENSION idem;
CREATE TABLE wallet (customer integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
INSERT INTO wallet SELECT generate_series(0, 999);
CREATE TABLE handwritten_inbox (consumer text, event_id uuid, PRIMARY KEY (consumer, event_id))"""
GOALS = {'one': ('one by one', 0.7), 'batch': ('in batches of 100', 3)}
GOAL_AGAINST_LISTENER = 0.9
# The second tier would compile for most of a minute, on the cores that are measured.
JAVA = ['java', '-XX:TieredStopAtLevel=1', '-cp', os.environ['BENCH_CLASS_PATH'], 'InboxBench']
PYTHON = [os.environ['BENCH_PYTHON'], 'test/bench/consumers/inbox.py']
ASYNCIO = [os.environ['BENCH_PYTHON'], 'test/bench/consumers/inbox_aio.py']
NODE = ['node', 'test/bench/consumers/inbox.cjs']
PARTITIONS = 6
DELAY_MS = 2
BACKLOGS = {'short': 100_000, 'long': 1_000_000}
WIDE_PARTITIONS, WIDE_RECORDS, WIDE_PAYLOAD = 48, 2600, b'x' * 1000       # records in each partition
PAYLOAD = b'{"note": "%s"}' % (b'x' * 388)


class Round(NamedTuple):
    rate: int           # messages a second
    cpu_usec: int       # of the program, for each message


class Inboxes(Bench):
    kafka = None

    def prepare(self):
        psql('postgres', TABLES)
        self.db = psycopg.connect(autocommit=True)
        self.kafka = Kafka(os.environ['BENCH_FOLDER'], os.environ['BENCH_KAFKA_JARS'])
        for topic, count in BACKLOGS.items():
            self.fill(topic, count, PARTITIONS, PAYLOAD)
        self.fill('wide', WIDE_PARTITIONS * WIDE_RECORDS, WIDE_PARTITIONS, WIDE_PAYLOAD)

    def clean_up(self):
        if self.kafka:
            self.kafka.stop()

    def fill(self, topic, count, partitions, payload):
        self.kafka.create_topic(topic, partitions)
        producer = Producer({'bootstrap.servers': self.kafka.brokers, 'queue.buffering.max.messages': count})
        for number in range(count):
            customer = number % 1000
            producer.produce(topic, payload, str(customer), customer % partitions, headers={'ce_id': str(uuid.uuid4())})
        if producer.flush(PATIENCE) > 0:
            raise Failed('Kafka did not take the backlog')

    def python(self):
        self.measure('Python', PYTHON, concurrency=1)

    def asyncio(self):
        self.measure('asyncio', ASYNCIO)

    def typescript(self):
        self.measure('TypeScript', NODE)

    def java(self):
        self.measure('Java', JAVA)

    def java_own(self):
        """A bean of InboxConsumer against an annotated listener."""
        port = os.environ['PGPORT']
        self.compare_with_listener('InboxConsumer, loopback', port)
        with Link(port, DELAY_MS) as link:
            self.compare_with_listener(f'InboxConsumer, {DELAY_MS} ms', link.port)

    def wide(self):
        """The memory of one member with a backlog on 48 partitions.  Java has a heap of 128 MB."""
        small_java = [JAVA[0], '-Xmx128m', '-XX:+ExitOnOutOfMemoryError', *JAVA[1:]]
        for name, command, way, concurrency in (('Python', PYTHON, 'one', 1), ('asyncio', ASYNCIO, 'one', PARTITIONS),
                                                ('TypeScript', NODE, 'one', PARTITIONS),
                                                ('InboxConsumer', small_java, 'own-one', PARTITIONS)):
            wide, usual = (self.peak_megabytes(command, concurrency, topic, way) for topic in ('wide', 'short'))
            self.figure(f'{name}, MB with a backlog on 48 partitions, against 6', wide, usual, usual / wide, None)

    def measure(self, language, command, concurrency=PARTITIONS):
        port = os.environ['PGPORT']
        self.compare(f'{language}, loopback', command, concurrency, port, has_goals=False)
        with Link(port, DELAY_MS) as link:
            self.compare(f'{language}, {DELAY_MS} ms', command, concurrency, link.port, has_goals=True)
        short, long = (self.peak_megabytes(command, concurrency, topic) for topic in BACKLOGS)
        self.figure(f'{language}, MB with a backlog of a million, against 100,000', long, short, short / long, None)

    def take_turns(self, title, command, ways, concurrency, port):
        """Returns the rates and the CPU times of each way."""
        rounds = {way: [] for way in ways}
        for _ in range(1 if self.quick else 3):
            for way, results in rounds.items():
                with self.consuming(command, way, concurrency, 'long', port) as program:
                    self.watch(program, seconds=3)      # to warm up
                    results.append(self.watch(program, seconds=4))
        say(f'{title}: {rounds}')
        return ({way: [one.rate for one in results] for way, results in rounds.items()},
                {way: [one.cpu_usec for one in results] for way, results in rounds.items()})

    def compare_with_listener(self, title, port):
        rates, cpu = self.take_turns(title, JAVA, ('one', 'own-one', 'batch', 'own-batch'), PARTITIONS, port)
        for way, (name, _) in GOALS.items():
            self.figure_of_rounds(f'{title}, messages a second {name}', rates[f'own-{way}'], rates[way],
                                  GOAL_AGAINST_LISTENER)
            self.figure_of_rounds(f'{title}, µs of CPU {name}', cpu[f'own-{way}'], cpu[way], None, less_is_better=True)

    def compare(self, title, command, concurrency, port, has_goals):
        rates, cpu = self.take_turns(title, command, ('handwritten', *GOALS), concurrency, port)
        for way, (name, goal) in GOALS.items():
            self.figure_of_rounds(f'{title}, messages a second {name}', rates[way], rates['handwritten'],
                                  goal if has_goals else None)
        self.figure_of_rounds(f'{title}, µs of CPU one by one', cpu['one'], cpu['handwritten'], None,
                              less_is_better=True)

    def peak_megabytes(self, command, concurrency, topic, way='one'):
        with self.consuming(command, way, concurrency, topic, os.environ['PGPORT']) as program:
            self.watch(program, seconds=8)
            return status_bytes(program.pid, 'VmHWM') / 2**20

    @contextmanager
    def consuming(self, command, way, concurrency, topic, port):
        self.db.execute('TRUNCATE idem.inbox_64, handwritten_inbox')
        before = self.applied()
        environment = os.environ | {'PYTHONPATH': 'clients/python', 'PGHOST': '127.0.0.1', 'PGPORT': port}
        arguments = [way, str(concurrency), self.kafka.brokers, topic, uuid.uuid4().hex[:8]]
        with subprocess.Popen(command + arguments, env=environment, stdout=sys.stderr) as program:
            try:
                wait_for('the first effect', lambda: self.applied() > before or program.poll() is not None, pause=0.1)
                yield program
            finally:
                program.kill()

    def watch(self, program, seconds):
        if program.poll() is not None:
            raise Failed(f'{program.args} has ended')
        start, applied, cpu = time.monotonic(), self.applied(), cpu_usec(program.pid)
        wait_for('a round', lambda: time.monotonic() > start + seconds and self.applied() > applied, pause=0.1)
        if program.poll() is not None:
            raise Failed(f'{program.args} has ended during the round')
        count = self.applied() - applied
        return Round(round(count / (time.monotonic() - start)), round((cpu_usec(program.pid) - cpu) / count))

    def applied(self):
        return int(self.db.execute('SELECT sum(balance) FROM wallet').fetchone()[0])


sys.exit(main(Inboxes, ['python', 'asyncio', 'typescript', 'java', 'java_own', 'wide']))
