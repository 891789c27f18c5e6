"""confluent-kafka under Inbox.consume."""

import logging
import threading
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from idem._common.redaction import safe_to_log
from idem._inbox.consumer import CLOSE_SECONDS, ConsumerLoop, Partition
from idem._inbox.message import Message

log = logging.getLogger('idem')

DEFAULTS = {'auto.offset.reset': 'earliest', 'auto.commit.interval.ms': 1000}
# The client commits in the background, when it loses a partition and when it closes, but only what we have stored.
COMMITS = {'enable.auto.offset.store': False, 'enable.auto.commit': True}
# It would skip the records that it can't decode, and never read without the right.
FATAL = (KafkaError._FATAL, KafkaError._BAD_COMPRESSION, KafkaError._BAD_MSG, KafkaError._NOT_IMPLEMENTED,
         KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED)


class ConfluentClient:
    def __init__(self, config: dict[str, Any], loop: ConsumerLoop) -> None:
        config = DEFAULTS | config | COMMITS
        if config['auto.offset.reset'] not in ('earliest', 'smallest', 'beginning'):
            raise safe_to_log(ValueError('auto.offset.reset must be "earliest", or events would be skipped'))
        self.loop = loop
        self.consumer = Consumer(config)
        self.consumer.subscribe(loop.topics, on_revoke=self.on_revoke)      # also for partitions that are lost

    def on_revoke(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self.loop.revoke((one.topic, one.partition) for one in partitions)
        consumer.resume(partitions)     # a pause outlasts the assignment

    async def poll(self, limit: int, seconds: float) -> None:
        for _ in range(limit):
            record = self.consumer.poll(seconds)
            if record is None:
                return
            seconds = 0
            if (error := record.error()) is None:
                self.loop.receive(Message.from_confluent(record))
            elif error.code() in FATAL:
                raise safe_to_log(KafkaException(error))
            elif error.code() != KafkaError._PARTITION_EOF:
                log.warning('Kafka: %s', error)     # the client recovers by itself

    def mark(self, message: Message) -> None:
        try:
            self.consumer.store_offsets(offsets=[TopicPartition(message.topic, message.partition, message.offset + 1)])
        except KafkaException as error:
            if error.args[0].code() != KafkaError._STATE:   # the partition is lost, so the message comes again
                raise

    def set_paused(self, partition: Partition, paused: bool) -> None:
        (self.consumer.pause if paused else self.consumer.resume)([TopicPartition(*partition)])

    async def close(self) -> None:
        closing = threading.Thread(target=self.consumer.close, daemon=True)     # it waits for brokers that are away
        closing.start()
        closing.join(CLOSE_SECONDS)
