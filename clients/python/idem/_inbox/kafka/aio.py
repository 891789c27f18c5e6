"""aiokafka under Inbox.consume."""

import asyncio
import logging
import time
from collections.abc import Iterable
from typing import Any

from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, TopicPartition
from aiokafka.errors import KafkaError

from idem._common.redaction import safe_to_log
from idem._inbox.consumer import CLOSE_SECONDS, ConsumerLoop, Partition
from idem._inbox.message import Message, id_and_headers

log = logging.getLogger('idem')

DEFAULTS = {'auto_offset_reset': 'earliest', 'isolation_level': 'read_committed'}
COMMIT_SECONDS = 1      # between two commits, and two attempts to connect


class AioClient(ConsumerRebalanceListener):     # type: ignore[misc]
    def __init__(self, config: dict[str, Any], loop: ConsumerLoop) -> None:
        self.config = DEFAULTS | config | {'enable_auto_commit': False}
        if self.config['auto_offset_reset'] != 'earliest':
            raise safe_to_log(ValueError('auto_offset_reset must be "earliest", or events would be skipped'))
        if config.get('key_deserializer') or config.get('value_deserializer'):
            raise safe_to_log(ValueError(
                "a dead letter needs the record's bytes: parse them in the effect, without a deserializer"))
        self.loop = loop
        self.consumer: Any = None
        self.offsets: dict[TopicPartition, int] = {}
        self.next_commit = 0.0

    async def poll(self, limit: int, seconds: float) -> None:
        try:
            if self.consumer is None:
                await self.start()
            if time.monotonic() >= self.next_commit:
                await self.commit()
            fetched = await self.consumer.getmany(timeout_ms=1000 * seconds, max_records=limit)
        except KafkaError as error:
            if not error.retriable:
                raise
            log.warning('Kafka: %s; trying again', error)
            await asyncio.sleep(COMMIT_SECONDS)
            return
        for records in fetched.values():
            for record in records:
                event_id, headers = id_and_headers(record.headers)
                self.loop.receive(
                    Message(record.topic, record.partition, record.offset, event_id, record.key, record.value, headers))

    async def start(self) -> None:
        consumer = AIOKafkaConsumer(**self.config)
        try:
            await consumer.start()
        except BaseException:
            await consumer.stop()
            raise
        consumer.subscribe(self.loop.topics, listener=self)
        self.consumer = consumer

    async def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        self.loop.revoke(revoked)
        await self.commit()

    async def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        self.offsets.clear()    # of a transaction that ended during the rebalance; another member may be further

    def mark(self, message: Message) -> None:
        self.offsets[TopicPartition(message.topic, message.partition)] = message.offset + 1

    def set_paused(self, partition: Partition, paused: bool) -> None:
        (self.consumer.pause if paused else self.consumer.resume)(TopicPartition(*partition))

    async def commit(self) -> None:
        self.next_commit = time.monotonic() + COMMIT_SECONDS
        offsets = {partition: self.offsets[partition] for partition in self.consumer.assignment() & self.offsets.keys()}
        if not offsets:
            return
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self.consumer.commit(offsets)
        except (KafkaError, TimeoutError) as error:     # at worst, the messages come again
            log.warning('Kafka: could not commit offsets: %s', type(error).__name__)
        else:
            self.offsets = dict(self.offsets.items() - offsets.items())

    async def close(self) -> None:
        if self.consumer is None:
            return
        await self.commit()
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self.consumer.stop()
        except TimeoutError:
            log.warning('Kafka: could not leave the group in time')
