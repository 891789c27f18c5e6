"""The system under test: three brokers, a database, and a consumer group for each client."""

import os
import re
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import psycopg
from brokers import Brokers
from confluent_kafka import Consumer, KafkaException, TopicPartition
from network import HOST, Network, free_port
from pace import CREATE_PAUSE, wait_until
from parts import Part
from workload import PARTITIONS, TOPIC

HERE = Path(__file__).resolve().parent
PACKAGES = HERE.parents[2] / 'clients'
ORDERED = 'IDEM_STORM_UNORDERED' not in os.environ    # the members read it too
CLIENTS = ('confluent', 'aiokafka', 'kafkajs', 'platformatic', 'spring', 'spring-own')
DATABASE = 'postgres'
PROTOCOLS = ('classic', 'consumer')     # the values of group.protocol
PROTOCOL_VARIABLE = 'IDEM_GROUP_PROTOCOL'
WITH_BOTH_PROTOCOLS = ('confluent', 'spring', 'spring-own')
BATCH_SIZES = {'single': 1, 'batch': 10}
SECONDS_UNTIL_REQUEUE = 20      # a member applies nothing while all of its keys have dead letters
UNUSED_JARS = re.compile('jooq|r2dbc|-data-|aspect|spring-web|hibernate|persistence|spring-orm|tracing|opentelemetry')


def build_member(client: str, folder: Path) -> list[str]:
    """Returns the command that runs it."""
    if client in ('confluent', 'aiokafka'):
        return [f'{os.environ["IDEM_PYTHON_LIBRARIES"]}/bin/python', f'{HERE}/members/member.py']
    if client in ('kafkajs', 'platformatic'):
        return ['node', f'{HERE}/members/member.cjs']
    jars = Path(os.environ['IDEM_JAVA_LIBRARIES'], 'class-path').read_text()
    package = os.environ['IDEM_JAVA_PACKAGE']
    subprocess.run(['javac', '-J-XX:TieredStopAtLevel=1', '-proc:none', '-parameters', '-d', folder / 'classes',
                    '-cp', f'{package}:{jars}', HERE / 'members/Member.java'], check=True)
    # The members' application.properties must come before that of the package's tests.
    class_path = [f'{folder}/classes', f'{HERE}/members', package,
                  *(jar for jar in jars.split(':') if not UNUSED_JARS.search(Path(jar).name))]
    return ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-cp', ':'.join(class_path), 'storm.Member']


def connect(port: int) -> psycopg.Connection:
    return psycopg.connect(host=HOST, port=port, dbname=DATABASE, autocommit=True)


def wait_for_server(port: int) -> psycopg.Connection:
    return wait_until('the database is up', lambda: connect(port), psycopg.OperationalError)


class System:
    def __init__(self, folder: Path, clients: list[str]) -> None:
        self.folder, self.clients = folder, clients
        self.network = Network()
        self.parts: list[Part] = []
        self.port = free_port()     # of the database that the members use

    def add(self, name: str, *command: str) -> Part:
        self.parts.append(Part(name, self.folder, self.network, list(command)))
        return self.parts[-1]

    def start(self, install: Path, protocol: str) -> None:
        os.environ[PROTOCOL_VARIABLE] = protocol
        self.kafka = Brokers(self.add, self.folder, self.network, (), {'auto.leader.rebalance.enable': 'false'})
        self.start_database(install)
        commands = {client: build_member(client, self.folder) for client in self.clients}
        self.kafka.wait_until_in_sync()
        # Two replicas leave a broker to which a partition can move.
        self.kafka.administrate(f'create {TOPIC} {PARTITIONS} 2 min.insync.replicas=1')
        self.members = {mode: [self.start_member(client, mode, commands[client]) for client in self.clients]
                        for mode in BATCH_SIZES}
        # These only read the groups' offsets, and never join.
        self.observers = {client: Consumer({**self.kafka.client_settings, 'group.id': client})
                          for client in self.clients}

    def stop(self) -> None:
        for part in reversed(self.parts):
            part.stop()

    def remove(self, part: Part, number: int) -> None:
        """Ends it for good with that signal."""
        part.ask_to_end(number)
        part.exit_status()
        self.parts.remove(part)

    def make_cluster(self, name: str) -> None:
        subprocess.run(['initdb', '-D', self.folder / name, '-A', 'trust', '-N', '-E', 'UTF8'], check=True)

    def start_server(self, name: str, port: int) -> Part:
        return self.add(name, 'postgres', '-D', name, '-h', HOST, '-p', str(port), '-k', '',
                        '-c', 'fsync=off', '-c', 'jit=off')

    def start_database(self, install: Path) -> None:
        self.make_cluster('database')
        self.database = self.start_server('database', self.port)
        self.wait_for_database()
        for script in (install.read_text(), CREATE_PAUSE, (HERE / 'schema.sql').read_text()):
            self.query(script)

    def wait_for_database(self) -> None:
        self.session = wait_for_server(self.port)

    def query(self, sql: str, *values: object) -> list[Any]:
        cursor = self.session.execute(sql, values or None)
        return cursor.fetchall() if cursor.pgresult.status == psycopg.pq.ExecStatus.TUPLES_OK else []

    def start_member(self, client: str, mode: str, command: list[str]) -> Part:
        name = f'{client}-{mode}'
        return self.add(name, 'env', f'PYTHONPATH={PACKAGES}/python', f'PGHOST={HOST}', f'PGPORT={self.port}',
                        'PGUSER=service', f'PGDATABASE={DATABASE}', f'PGAPPNAME={name}',
                        *command, client, self.kafka.bootstrap['direct'], str(BATCH_SIZES[mode]))

    def use_protocol(self, protocol: str) -> None:
        """Restarts the members whose client has that choice.  They inherit it from this process."""
        if protocol == os.environ[PROTOCOL_VARIABLE]:
            return
        os.environ[PROTOCOL_VARIABLE] = protocol
        members = [member for of_mode in self.members.values()
                   for client, member in zip(self.clients, of_mode, strict=True) if client in WITH_BOTH_PROTOCOLS]
        for member in members:
            member.ask_to_end()
        for member in members:
            member.exit_status()
        for member in members:
            member.start()
        self.wait_for_members()

    def require_running(self) -> None:
        for part in self.parts:
            part.require_running()

    def wait_for_members(self) -> None:
        """Until each has applied another event from Kafka."""
        def has_applied(member: Part) -> list[Any]:
            self.require_running()
            if time.time() > since + SECONDS_UNTIL_REQUEUE:
                self.requeue_letters()
            return self.query("""
                SELECT 1 FROM effect WHERE member = %s AND applied_at > to_timestamp(%s)
                    AND NOT EXISTS (SELECT FROM letter WHERE (consumer, number) = (client, effect.number))
                LIMIT 1""", member.name, since)

        since = time.time()
        for members in self.members.values():
            for member in members:
                wait_until(f'{member.name} applies events', lambda member=member: has_applied(member))

    def committed(self, client: str, partitions: Iterable[int]) -> dict[int, int]:
        offsets = self.observers[client].committed([TopicPartition(TOPIC, partition) for partition in partitions], 5)
        return {each.partition: each.offset for each in offsets}

    def wait_for_commits(self, ends: dict[int, int]) -> None:
        """Until each group has committed those offsets.  A client may take five minutes to notice a partition."""
        def has_committed(client: str) -> bool:
            self.require_running()
            return all(offset >= ends[partition] for partition, offset in self.committed(client, ends).items())

        for client in self.clients:
            wait_until(f'{client} has committed {ends}', lambda client=client: has_committed(client), KafkaException,
                       seconds=480)

    def repair_letters(self) -> None:
        self.query("""INSERT INTO repair SELECT consumer, event_id FROM idem.dead_letter
                      WHERE state = 'dead' AND NOT held ON CONFLICT DO NOTHING RETURNING client""")

    def requeue_letters(self) -> None:
        """A copy may settle a letter meanwhile, or fail just before the repair and make it dead again."""
        self.repair_letters()
        self.query("""SELECT inbox_requeue(consumer, event_id, reason => 'repaired')
                      FROM (SELECT l.consumer, l.event_id FROM idem.dead_letter AS l
                            JOIN repair ON (repair.client, repair.event_id) = (l.consumer, l.event_id)
                            WHERE state = 'dead' AND NOT held FOR UPDATE OF l SKIP LOCKED) AS repaired""")
