"""The cases of test/long/inbox/python_consumers.pl, which sets BROKERS, BROKER_PIDS and DATABASE."""

import asyncio
import os
import signal
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from unittest.mock import patch

import idem
import psycopg
import pytest
from aiokafka import AIOKafkaClient
from aiokafka.errors import NotCoordinatorForGroupError
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from psycopg.conninfo import make_conninfo
from waiting import pause, wait_until

KAFKA = {'bootstrap.servers': os.environ['BROKERS']}
DATABASE = os.environ['DATABASE']
ADMIN = AdminClient(KAFKA)
NEW_PROTOCOL = {'group.protocol': 'consumer'}


class Service:
    """A topic, and a consumer and its group, all of one name."""

    def __init__(self, client, name=None):
        self.client = client
        self.name = name or f'{client}-{uuid.uuid4()}'
        self.topics = [self.name]
        self.database = DATABASE
        self.inbox = None
        self.applied = []
        self.may_return = threading.Event()
        self.may_return.set()

    def create_topic(self):
        ADMIN.create_topics([NewTopic(self.name, 1, 3)])[self.name].result()

    def produce(self, numbers, producer=None):
        producer = Producer(KAFKA | {'enable.idempotence': True}) if producer is None else producer
        for number in numbers:
            producer.produce(self.name, str(number), headers={'ce_id': f'event-{number}'})
        assert producer.flush(120) == 0

    def delete_before(self, offset):
        for deletion in ADMIN.delete_records([TopicPartition(self.name, 0, offset)]).values():
            deletion.result()

    def members(self):
        return ADMIN.describe_consumer_groups([self.name])[self.name].result().members

    def effect(self, _, message):
        self.applied.append(int(message.value))
        self.may_return.wait()

    def consume(self, config, stop):
        if self.client == 'confluent':
            self.inbox = idem.Inbox(self.name, lambda: psycopg.connect(self.database), self.effect)
            self.inbox.consume(config, self.topics, stop=stop)
        else:
            asyncio.run(self.consume_async({name.replace('.', '_'): value for name, value in config.items()}, stop))

    async def consume_async(self, config, stop):
        async def effect(*arguments):
            await asyncio.to_thread(self.effect, *arguments)

        database = idem.aio.Database(lambda: psycopg.AsyncConnection.connect(self.database))
        self.inbox = idem.aio.Inbox(self.name, database, effect)
        task = asyncio.create_task(self.inbox.consume(config, self.topics))
        while not stop.is_set() and not task.done():
            await asyncio.wait([task], timeout=0.1)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    @contextmanager
    def running(self, config=None):
        stop = threading.Event()
        with ThreadPoolExecutor() as threads:
            consumer = threads.submit(self.consume, KAFKA | (config or {}), stop)
            try:
                yield consumer
            finally:
                self.may_return.set()
                stop.set()
                consumer.result()

    def wait_for_state(self, state):
        wait_until(state, lambda: self.inbox and self.inbox.status().state == state)

    def read_up_to(self, number):
        with self.running():
            wait_until('the event is applied', lambda: number in self.applied)


@pytest.fixture(params=['confluent', 'aiokafka'])
def service(request):
    service = Service(request.param)
    service.create_topic()
    return service


@contextmanager
def frozen_brokers():
    def signal_brokers(number):
        for pid in os.environ['BROKER_PIDS'].split():
            os.kill(int(pid), number)

    signal_brokers(signal.SIGSTOP)
    try:
        yield
    finally:
        signal_brokers(signal.SIGCONT)


def losses(service):
    with psycopg.connect(DATABASE) as db:
        letters = db.execute('SELECT error FROM idem.open_letters WHERE consumer = %s', [service.name])
        return [error for (error,) in letters]


def administer(database, statement):
    with psycopg.connect(database, autocommit=True) as db:
        db.execute(statement)


def test_copy_takes_no_event_from_the_original(service):
    copy = Service(service.client, service.name)
    service.database, copy.database = (
        make_conninfo(DATABASE, dbname=f'{role}_{service.client}') for role in ('original', 'copy'))
    administer(DATABASE, f'CREATE DATABASE original_{service.client}')
    administer(service.database, "CREATE EXTENSION idem; SELECT inbox_apply('any', 'event')")
    administer(DATABASE, f'CREATE DATABASE copy_{service.client} TEMPLATE original_{service.client}')

    service.produce([1])
    with copy.running():
        copy.wait_for_state('waiting_in_copy')
        with service.running():
            wait_until('the original has the event', lambda: 1 in service.applied)
            assert len(service.members()) == 1
        service.produce([2])
        administer(copy.database, 'SELECT idem_resume()')
        wait_until('the copy has replaced it', lambda: copy.applied)
    assert (service.applied, copy.applied) == ([1], [2])


def test_deleted_records(service):
    service.produce(range(5))
    service.read_up_to(4)
    assert not service.members()
    service.produce(range(5, 20))
    service.delete_before(15)

    stopping = {'auto.offset.reset': 'error' if service.client == 'confluent' else 'none'}
    with pytest.raises(Exception, match='_AUTO_OFFSET_RESET|OffsetOutOfRange'), service.running(stopping) as consumer:
        wait_until('the consumer ends', consumer.done)
    assert service.applied == [*range(5)]

    service.read_up_to(19)
    assert service.applied == [*range(5), *range(15, 20)]
    assert ['offsets 5 to 14 ' in error for error in losses(service)] == [True]


def test_group_beyond_an_open_transaction_has_lost_nothing(service):
    """As after --reset-offsets --to-latest.  A client is told an end before that transaction."""
    service.produce([0])
    producer = Producer(KAFKA | {'transactional.id': service.name})
    producer.init_transactions()
    producer.begin_transaction()
    service.produce([1], producer)
    at_the_end = ConsumerGroupTopicPartitions(service.name, [TopicPartition(service.name, 0, 2)])
    ADMIN.alter_consumer_group_offsets([at_the_end])[service.name].result()
    with service.running():
        service.wait_for_state('working')
        producer.commit_transaction()
        service.produce([2])
        wait_until('the event is applied', lambda: 2 in service.applied)
    assert (service.applied, losses(service)) == ([2], [])


def test_gaps_that_are_no_loss(service):
    service.produce(range(3))
    service.delete_before(2)
    producer = Producer(KAFKA | {'transactional.id': service.name})
    producer.init_transactions()
    for number in range(3, 6):
        producer.begin_transaction()
        service.produce([number], producer)
        (producer.abort_transaction if number == 4 else producer.commit_transaction)()
    service.read_up_to(5)
    assert (service.applied, losses(service)) == ([2, 3, 5], [])


def test_deleted_markers_are_no_loss(service):
    def committed():
        request = ConsumerGroupTopicPartitions(service.name)
        return ADMIN.list_consumer_group_offsets([request])[service.name].result().topic_partitions

    producer = Producer(KAFKA | {'transactional.id': service.name})
    producer.init_transactions()
    for numbers, end in ([0], producer.commit_transaction), ([1, 2, 3], producer.abort_transaction):
        producer.begin_transaction()
        service.produce(numbers, producer)
        end()
    with service.running():
        wait_until('the lag is zero', lambda: service.applied and [one.offset for one in committed()] == [6])
    assert service.client == 'aiokafka' or committed()[0].leader_epoch is not None
    service.delete_before(6)
    service.produce([4])
    service.read_up_to(4)
    assert (service.applied, losses(service)) == ([0, 4], [])


@pytest.mark.parametrize(('client', 'config'), [('aiokafka', {}), ('confluent', {}), ('confluent', NEW_PROTOCOL)])
def test_misspelt_topic_beside_another(client, config, caplog):
    service = Service(client)
    service.topics.append(f'{service.name}-typo')
    service.create_topic()
    service.produce([0])
    with service.running(config):
        wait_until('the event is applied', lambda: service.applied)
        wait_until('the topic is named', lambda: f'waits for the topic {service.name}-typo' in caplog.text)
        assert service.inbox.status().state == 'waiting_for_kafka'


def test_refused_offsets_rewind_nothing(caplog):
    """The first requests for the offsets go to a broker that is not the coordinator, as just after it has moved."""

    async def send(client, node, request, **options):
        if 'OffsetFetch' not in type(request).__name__ or len(refusals) == 3:
            return await real_send(client, node, request, **options)
        reply = await real_send(client, node % 3 + 1, request, **options)
        refusals.append(reply.error_code)
        return reply

    real_send, refusals = AIOKafkaClient.send, []
    service = Service('aiokafka')
    service.create_topic()
    service.produce(range(20))
    service.read_up_to(19)
    service.produce([20])
    with patch.object(AIOKafkaClient, 'send', send), caplog.at_level('INFO', 'idem'):
        service.read_up_to(20)
    assert (refusals[0], 'applied before' in caplog.text) == (NotCoordinatorForGroupError.errno, False)


def test_member_that_hangs_leaves_its_group(service):
    service.produce([0])
    service.may_return.clear()
    with service.running({'session.timeout.ms': 6000, 'heartbeat.interval.ms': 500, 'max.poll.interval.ms': 6000}):
        wait_until('the effect runs', lambda: service.applied)
        wait_until('the group is empty', lambda: not service.members())


def test_status_while_the_brokers_are_away(service):
    impatient = {'request.timeout.ms': 7000} if service.client == 'aiokafka' else {}
    with service.running({'session.timeout.ms': 6000, 'heartbeat.interval.ms': 500} | impatient):
        service.wait_for_state('working')
        with frozen_brokers():
            service.wait_for_state('waiting_for_kafka')
        service.wait_for_state('working')
        service.produce([0])
        wait_until('the event is applied', lambda: service.applied)


def test_status_of_two_members_with_the_new_protocol():
    def wait_for_both(state):
        for member in active, spare:
            member.wait_for_state(state)

    active, statistics = Service('confluent'), []
    spare = Service('confluent', active.name)
    active.create_topic()
    with active.running(NEW_PROTOCOL | {'statistics.interval.ms': 500, 'stats_cb': statistics.append}):
        active.produce([0])
        wait_until('the event is applied', lambda: active.applied)
        with spare.running(NEW_PROTOCOL):
            wait_for_both('working')
            assert sorted(len(member.assignment.topic_partitions) for member in active.members()) == [0, 1]
            with frozen_brokers():
                wait_for_both('waiting_for_kafka')
            wait_for_both('working')
    assert '"cgrp"' in statistics[0]


@pytest.mark.parametrize(('client', 'config'), [
    ('aiokafka', {'metadata.max.age.ms': 1000}),
    ('confluent', NEW_PROTOCOL | {'statistics.interval.ms': 500}),
])
def test_status_until_the_topic_exists(client, config):
    def is_member():
        description = ADMIN.describe_consumer_groups([service.name])[service.name]
        return not description.exception() and description.result().members

    service = Service(client)
    with service.running(config):
        wait_until('it has joined its group', is_member)
        pause(3)        # for the status to follow
        assert service.inbox.status().state == 'waiting_for_kafka'
        service.create_topic()
        service.wait_for_state('working')
