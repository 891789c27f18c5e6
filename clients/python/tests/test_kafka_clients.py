"""consume with a stand-in for each library's consumer: assignments, revocations and missing offsets."""

import asyncio
import time
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import aiokafka
import confluent_kafka
import idem
import pytest
from aiokafka.errors import NoOffsetForPartitionError, OffsetOutOfRangeError
from test_batches import effect
from test_consume import LETTERS, effects, empty_tables, requeue  # noqa: F401
from test_package import ASYNC_DATABASE, DATABASE, sql
from test_progress import until, write


class AioConsumer:
    """Reads one partition, of which Kafka has kept the offsets 5 to 7."""

    PARTITION = aiokafka.TopicPartition('t', 0)
    OLDEST, END = 5, 8

    def __init__(self, committed):
        self.position = self.committed = committed
        self.start, self.stop, self.subscribe = AsyncMock(), AsyncMock(), Mock()

    def assignment(self):
        return {self.PARTITION}

    def seek(self, _, offset):
        self.position = offset

    async def beginning_offsets(self, _):
        return {self.PARTITION: self.OLDEST}

    async def commit(self, offsets):
        self.committed = offsets[self.PARTITION]

    async def getmany(self, *_, timeout_ms, max_records):
        await asyncio.sleep(timeout_ms / 1000)
        if self.position is None:
            raise NoOffsetForPartitionError(self.PARTITION)
        if not self.OLDEST <= self.position <= self.END:
            raise OffsetOutOfRangeError({self.PARTITION: self.position})
        offsets = range(self.position, self.END)[:max_records]
        self.position += len(offsets)
        return {self.PARTITION: [
            SimpleNamespace(topic='t', partition=0, offset=n, key=None, value=b'%d' % n, headers=[('ce_id', b'%d' % n)])
            for n in offsets]}


class ConfluentConsumer:
    """Is assigned two partitions of the topic t, and delivers the records."""

    def __init__(self, *records):
        self.records = list(records)
        self.partitions = []
        self.pause, self.resume, self.close = Mock(), Mock(), Mock()

    def subscribe(self, _, on_assign, on_revoke):
        self.on_assign, self.on_revoke = on_assign, on_revoke

    def assignment(self):
        return self.partitions

    def committed(self, partitions, timeout):
        return partitions

    def poll(self, seconds):
        time.sleep(seconds)
        if not self.partitions:
            self.partitions = [confluent_kafka.TopicPartition('t', n) for n in range(2)]
            self.on_assign(self, self.partitions)
        return self.records.pop(0) if self.records else None

    def revoke_first(self):
        self.on_revoke(self, self.partitions[:1])
        del self.partitions[0]


def consume(inbox, consumer, topics, until):
    deadline = time.monotonic() + 60
    with patch('idem._inbox.kafka.confluent.Consumer', return_value=consumer):
        inbox.consume({}, topics, stop=Mock(is_set=lambda: until() or time.monotonic() > deadline))


@pytest.mark.parametrize(('committed', 'error'), [(None, ''), (2, 'deleted offsets 2 to 4'), (9, 'has no offset 9')])
def test_missing_offset_is_reset_to_the_oldest_record(committed, error, caplog):
    async def main():
        task = asyncio.create_task(idem.aio.Inbox('c', ASYNC_DATABASE, write).consume({}, ['t']))
        await asyncio.wait_for(until(lambda: task.done() or '7' in effects()), 60)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    consumer = AioConsumer(committed)
    with patch('idem._inbox.kafka.aio.AIOKafkaConsumer', return_value=consumer), caplog.at_level('ERROR'):
        asyncio.run(main())
    assert (effects(), consumer.committed) == (['5', '6', '7'], 8)
    assert [error in logged for logged in caplog.messages] == ([True] if error else [])


def test_revoked_partition_is_no_longer_retrying():
    def revoke_once_paused():
        if consumer.pause.called and not states:
            states.append(inbox.status().state)
            consumer.revoke_first()
            states.append(inbox.status().state)
        return bool(states)

    fields = {'topic': 't', 'partition': 0, 'offset': 0, 'key': None, 'value': b'', 'headers': [('ce_id', b'a')]}
    record = Mock(error=lambda: None, **{name: Mock(return_value=value) for name, value in fields.items()})
    consumer, states = ConfluentConsumer(record), []
    inbox = idem.Inbox('c', DATABASE, Mock(side_effect=KeyError))
    consume(inbox, consumer, ['t'], until=revoke_once_paused)
    assert states == ['retrying', 'working']
    assert consumer.resume.call_args_list == consumer.pause.call_args_list


def test_pattern_gets_the_letters_of_its_topics():
    requeue(('other', 'paid'), ('t', 'paid'))
    consume(idem.Inbox('c', DATABASE, effect), ConfluentConsumer(), ['^t.*'], until=effects)
    assert effects() == ['t paid']
    assert sql(LETTERS) == [('requeued',), ('applied',)]
