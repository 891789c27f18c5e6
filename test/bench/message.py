"""The server's instructions for one message of a consumer with the default options, which keeps the order of keys.

The baseline is the same program with the package and the SQL of 0.15.0, whose default keeps no order.  The server runs
under callgrind, which writes a count at each commit, so a figure covers all statements of a message's transaction.
"""

import os
import shutil
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import psycopg
from confluent_kafka import Producer
from figures import PATIENCE, Bench, Failed, main, wait_for
from kafka import Kafka

FOLDER = Path(os.environ['BENCH_FOLDER'])
GOAL = round(1 / 1.3, 3)
MESSAGES = 100
COUNTED = 50  # the last ones, when the driver and the server have settled on their plans
TABLES = """
CREATE TABLE wallet (customer integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
INSERT INTO wallet SELECT generate_series(0, 999);
ANALYZE wallet"""
LETTERS = """
INSERT INTO idem.dead_letter
    (consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied, key)
SELECT %s, gen_random_uuid(), 'dead', 'uuids', 0, n, 'bug', 5, false, false, convert_to('other' || n, 'UTF8')
FROM generate_series(1, %s) AS n"""


class Version(NamedTuple):
    stage: Path  # with the source in build, and the packages in java and node
    bin: Path


class Case(NamedTuple):
    title: str
    topic: str
    letters: int


TODAY = Version(FOLDER / 'stage', Path(os.environ['BENCH_BIN']))
UNORDERED = Version(FOLDER / 'unordered', Path(os.environ['BENCH_UNORDERED_BIN']))
CASES = [
    Case('', 'uuids', 0),
    Case(', beside 10,000 open dead letters', 'uuids', 10_000),
    Case(', with an id that is no UUID', 'numbers', 0),
]


def uuid7() -> uuid.UUID:
    """Like the ids of idem's own events."""
    return uuid.UUID(f'{time.time_ns() // 1_000_000:012x}7{uuid.uuid4().hex[13:]}')


def connect() -> psycopg.Connection[tuple[int]]:
    return psycopg.connect(host='127.0.0.1', dbname='postgres', autocommit=True)


@contextmanager
def running(version: Version, data: Path, *wrapper: str) -> Iterator[None]:
    options = ['-k', '', '-c', 'fsync=off', '-c', 'autovacuum=off', '-c', 'log_min_messages=panic']
    with subprocess.Popen([*wrapper, version.bin / 'postgres', '-D', data, *options]) as server:
        try:
            is_ready = ['pg_isready', '-q', '-h', '127.0.0.1']
            wait_for('the server', lambda: subprocess.call(is_ready) == 0, pause=0.2)
            yield
        finally:
            server.terminate()


def create_cluster(version: Version, form: str) -> Path:
    data = FOLDER / 'counted'
    shutil.rmtree(data, ignore_errors=True)
    initdb = [version.bin / 'initdb', '-N', '-D', data, '-U', 'postgres', '-A', 'trust', '-E', 'UTF8', '--no-locale']
    subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL)
    plain = version.stage / 'build/clients/python/idem/idem-plain.sql'
    with running(version, data), connect() as db:
        db.execute(b'CREATE EXTENSION idem' if form == 'extension' else plain.read_bytes())
        db.execute(TABLES)
    return data


def instructions(dump: Path) -> int:
    with dump.open() as lines:
        return next(int(line.split()[1]) for line in lines if line.startswith(('summary:', 'totals:')))


class Messages(Bench):
    kafka: Kafka | None = None

    def prepare(self) -> None:
        self.kafka = Kafka(str(FOLDER), os.environ['BENCH_KAFKA_JARS'])
        self.brokers = self.kafka.brokers
        producer = Producer({'bootstrap.servers': self.brokers})
        for topic in 'uuids', 'numbers':
            self.kafka.create_topic(topic, 1)
            for number in range(MESSAGES):
                event_id = str(uuid7() if topic == 'uuids' else number)
                producer.produce(topic, b'{}', str(number), headers={'ce_id': event_id, 'ce_source': '/idem/shop'})
        if producer.flush(PATIENCE) > 0:
            raise Failed('Kafka did not take the messages')

    def clean_up(self) -> None:
        if self.kafka:
            self.kafka.stop()

    def python(self) -> None:
        self.compare('Python', [os.environ['BENCH_PYTHON'], 'test/bench/consumers/inbox.py', 'one'])

    def typescript(self) -> None:
        self.compare('TypeScript', ['node', 'test/bench/consumers/inbox.cjs', 'one'])

    def java(self) -> None:
        self.compare('Java', ['java', '-XX:TieredStopAtLevel=1', 'InboxBench', 'own-one'])

    def compare(self, language: str, command: list[str]) -> None:
        for form in 'extension', 'plain':
            counts = (self.count_cases(version, form, command) for version in (TODAY, UNORDERED))
            for case, ours, baseline in zip(CASES, *counts, strict=True):
                name = f'{language}, {form}, thousand instructions{case.title}'
                self.figure(name, ours / 1000, baseline / 1000, baseline / ours, GOAL)

    def count_cases(self, version: Version, form: str, command: list[str]) -> list[float]:
        dumps = FOLDER / 'dumps'
        dumps.mkdir(exist_ok=True)
        callgrind = ['valgrind', '-q', '--tool=callgrind', '--dump-before=XactLogCommitRecord']
        counts = []
        with running(version, create_cluster(version, form), *callgrind, f'--callgrind-out-file={dumps}/%p'):
            for case in CASES:
                self.consume(version, command, case)
                # A backend's last file has no number after its pid, and no commit.
                commits = sorted(dumps.glob('*.*'), key=lambda dump: dump.stat().st_mtime_ns)
                counts.append(statistics.median(map(instructions, commits[-COUNTED:])))
        shutil.rmtree(dumps)
        return counts

    def consume(self, version: Version, command: list[str], case: Case) -> None:
        environment = os.environ | {
            'PGHOST': '127.0.0.1',
            'PYTHONPATH': str(version.stage / 'build/clients/python'),
            'IDEM_NODE_PACKAGE': str(version.stage / 'node'),
            'CLASSPATH': f'{version.stage}/java:{os.environ["BENCH_JAVA_LIBRARIES"]}',
        }
        # The name is that of the group too, which must start afresh.
        name = uuid.uuid4().hex[:8]
        with connect() as db:
            db.execute(LETTERS, [name, case.letters])
            db.execute('UPDATE wallet SET balance = 0')
            with subprocess.Popen([*command, '1', self.brokers, case.topic, name], env=environment) as program:
                try:
                    applied = 'SELECT sum(balance) >= %s FROM wallet'
                    wait_for('the messages', lambda: db.execute(applied, [MESSAGES]).fetchall()[0][0], pause=1)
                finally:
                    program.kill()


if __name__ == '__main__':
    sys.exit(main(Messages, ['python', 'typescript', 'java']))
