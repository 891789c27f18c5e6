"""The cases of positions.pl.  Each partition has a story of its own, so a member starts only a few times."""

import os
import signal
import subprocess
import sys
import uuid
from contextlib import contextmanager
from typing import NamedTuple

import psycopg
import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from waiting import wait_until

KAFKA = {'bootstrap.servers': os.environ['BROKERS']}
ADMIN = AdminClient(KAFKA)
MEMBERS = {
    'confluent': [sys.executable, 'test/support/consumers/consumer.py'],
    'aiokafka': [sys.executable, 'test/support/consumers/consumer.py'],
    'kafkajs': ['node', 'test/support/consumers/consumer.cjs'],
    'platformatic': ['node', 'test/support/consumers/consumer.cjs'],
    'spring': ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', 'idem.Listener'],
}
EMITS = 50  # the effect of an event with this number or a higher one emits
SCHEMA = f"""
CREATE EXTENSION idem;
CREATE TABLE credit (place bigint GENERATED ALWAYS AS IDENTITY, n integer);
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN PERFORM outbox_emit('credits', NULL, 'credited', to_jsonb(NEW.n)); RETURN NULL; END $$;
CREATE TRIGGER announce AFTER INSERT ON credit FOR EACH ROW WHEN (NEW.n % 100 >= {EMITS}) EXECUTE FUNCTION announce();
GRANT INSERT ON credit TO service;
SELECT idem.grant_rights('consumer', 'service'), idem.grant_rights('application', 'service')"""


class Story(NamedTuple):
    """What a partition has after the consumer has applied its events 1 and 2, and what must come of it."""

    records: list[int]
    group_offset: int | None
    applied: list[int]
    oldest: int = 0
    ids_are_gone: bool = False
    is_loss: bool = False


STORIES = {
    'untouched': Story([1, 2, 3], 2, applied=[1, 2, 3]),
    'rewound': Story([1, 2, 3], 0, ids_are_gone=True, applied=[1, 2, 1, 2, 3]),
    'moved forward': Story([1, 2, 3, 4], 3, applied=[1, 2, 4]),
    'deleted': Story([1, 2, 3, 4], 2, oldest=3, applied=[1, 2, 4], is_loss=True),
    'deleted and expired': Story([1, 2, 3, 4], None, oldest=3, applied=[1, 2, 4], is_loss=True),
    'expired': Story([1, 2, 3], None, ids_are_gone=True, applied=[1, 2, 3]),
    'deleted after it was read': Story([1, 2, 3], None, oldest=2, applied=[1, 2, 3]),
    'offsets reused': Story([1, 3, 4], 2, applied=[1, 2, 3, 4], is_loss=True),
    'created again': Story([3, 4, 5], 0, applied=[1, 2, 3, 4, 5]),
    'created again by accident': Story([3, 4, 5], None, applied=[1, 2, 3, 4, 5], is_loss=True),
    'created again and still short': Story([3], None, applied=[1, 2, 3], is_loss=True),
}


def results(futures):
    return [future.result() for future in futures.values()]


def sql(database, statement):
    with psycopg.connect(dbname=database, autocommit=True) as db:
        cursor = db.execute(statement)
        return cursor.fetchall() if cursor.description else None


class Service:
    """A database, a topic and a group, all of one name."""

    def __init__(self, client):
        self.client = client
        self.name = f'service_{uuid.uuid4().hex}'
        self.timestamps = {}
        self.observer = Consumer(KAFKA | {'group.id': self.name})  # it never joins
        sql('postgres', f'CREATE DATABASE {self.name}')
        sql(self.name, SCHEMA)

    def create_topic(self, partitions):
        wait_until('the topic is created', lambda: self.try_to_create(partitions))
        self.producer = Producer(KAFKA | {'enable.idempotence': True})
        self.ends = dict.fromkeys(range(partitions), 0)

    def try_to_create(self, partitions):
        try:
            return results(ADMIN.create_topics([NewTopic(self.name, partitions, 1)]))
        except KafkaException:  # it is still being deleted
            return False

    def produce(self, partition, numbers):
        """An event that is produced again is the same record, also in its timestamp."""

        def note(error, record):
            assert not error
            self.timestamps[record.value().decode()] = record.timestamp()[1]
            self.ends[partition] = record.offset() + 1

        for value in (str(100 * partition + number) for number in numbers):
            self.producer.produce(self.name, value, partition=partition, headers={'ce_id': f'event-{value}'},
                                  timestamp=self.timestamps.get(value, 0), on_delivery=note)
        assert self.producer.flush(120) == 0

    def wait_until_read(self):
        def is_read():
            offsets = self.observer.committed([TopicPartition(self.name, number) for number in self.ends], 120)
            return {one.partition: one.offset for one in offsets} == self.ends

        wait_until('the group has no lag', is_read)

    @contextmanager
    def running(self):
        command = [*MEMBERS[self.client], self.client, KAFKA['bootstrap.servers'], self.name, '1']
        with subprocess.Popen(command, env=os.environ | {'PGUSER': 'service', 'PGDATABASE': self.name}) as member:
            try:
                yield member
            finally:
                member.terminate()
                member.send_signal(signal.SIGCONT)
        assert member.returncode in (0, 128 + signal.SIGTERM)

    def read(self):
        with self.running():
            self.wait_until_read()

    def applied(self, partition):
        return [n for (n,) in sql(self.name, f'SELECT n % 100 FROM credit WHERE n / 100 = {partition} ORDER BY place')]

    def letters(self, partition):
        return [cause for (cause,) in
                sql(self.name, f'SELECT cause FROM idem.open_letters WHERE kafka_partition = {partition}')]

    def back_up(self):
        sql('postgres', f'CREATE DATABASE {self.name}_backup TEMPLATE {self.name}')
        sql(f'{self.name}_backup', 'SELECT idem_resume()')

    def restore(self):
        sql('postgres', f'DROP DATABASE {self.name} WITH (FORCE)')
        sql('postgres', f'ALTER DATABASE {self.name}_backup RENAME TO {self.name}')


@pytest.fixture(params=os.environ.get('IDEM_CLIENTS', ','.join(MEMBERS)).split(','))
def service(request):
    service = Service(request.param)
    yield service
    service.observer.close()


def test_kafka_forgets_or_an_operator_moves_the_group(service):
    service.create_topic(len(STORIES))
    for partition in service.ends:
        service.produce(partition, [1, 2])
    service.read()

    results(ADMIN.delete_consumer_groups([service.name]))
    results(ADMIN.delete_topics([service.name]))
    service.create_topic(len(STORIES))
    for partition, story in enumerate(STORIES.values()):
        service.produce(partition, story.records)
        results(ADMIN.delete_records([TopicPartition(service.name, partition, story.oldest)]))
        if story.group_offset is not None:
            offsets = [TopicPartition(service.name, partition, story.group_offset)]
            results(ADMIN.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(service.name, offsets)]))
        if story.ids_are_gone:
            sql(service.name, f"""DELETE FROM idem.inbox WHERE event_id IN (
                SELECT idem.inbox_id('event-' || n) FROM credit WHERE n / 100 = {partition})""")
    service.read()

    found = {name: (service.applied(number), service.letters(number)) for number, name in enumerate(STORIES)}
    assert found == {name: (story.applied, ['Lost'] * story.is_loss) for name, story in STORIES.items()}


def test_topic_is_created_again_with_a_marker_at_the_last_offset(service):
    service.create_topic(2)
    for partition in service.ends:
        service.produce(partition, [1, 2])
    service.read()

    results(ADMIN.delete_consumer_groups([service.name]))
    results(ADMIN.delete_topics([service.name]))
    service.create_topic(2)
    service.producer = Producer(KAFKA | {'transactional.id': service.name})
    service.producer.init_transactions()
    for partition, number in (0, 3), (1, 3), (1, 4):  # in the first, no record follows that marker
        service.producer.begin_transaction()
        service.produce(partition, [number])
        service.producer.commit_transaction()
        service.ends[partition] += 1
    with service.running():
        wait_until('the events are applied', lambda: 3 in service.applied(0) and 4 in service.applied(1))

    assert [(service.applied(partition), service.letters(partition)) for partition in service.ends] == [
        ([1, 2, 3], ['Lost']),
        ([1, 2, 3, 4], ['Lost']),
    ]


@pytest.mark.parametrize('while_it_runs', [False, True])
def test_database_goes_back(service, while_it_runs):
    busy, idle, emitting, complete = range(4)
    service.create_topic(4)
    for partition in service.ends:
        service.produce(partition, [1, EMITS])
    service.read()
    service.back_up()

    def lose_effects():
        service.restore()
        service.produce(busy, [4])
        service.produce(complete, [EMITS + 2])
        service.produce(emitting, [EMITS + 2])

    def has_redone():
        service.wait_until_read()
        wait_until('the idle partition is redone', lambda: 3 in service.applied(idle))

    with service.running() as member:
        service.produce(busy, [2, 3])
        service.produce(idle, [2, 3])
        service.produce(emitting, [EMITS + 1, 2])
        service.wait_until_read()
        if while_it_runs:
            member.send_signal(signal.SIGSTOP)  # or it would end at the missing database
            lose_effects()
            member.send_signal(signal.SIGCONT)
            has_redone()
    if not while_it_runs:
        lose_effects()
        with service.running():
            has_redone()

    assert [(service.applied(partition), service.letters(partition)) for partition in service.ends] == [
        ([1, EMITS, 2, 3, 4], []),
        ([1, EMITS, 2, 3], []),
        ([1, EMITS, 2, EMITS + 2], ['ID010']),
        ([1, EMITS, EMITS + 2], []),
    ]
