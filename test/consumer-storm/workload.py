"""The producer, which keeps a record of what Kafka has acknowledged."""

import json
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from pace import pause

TOPIC = 'events'
PARTITIONS = 6
KEYS_PER_PARTITION = 2
KINDS = {'sound': 97, 'poison': 2, 'flaky': 1}
DUPLICATE_SHARE = 0.02      # small, since a copy hides a loss


class Event(NamedTuple):
    number: int
    kind: str
    key: bytes
    partition: int
    offset: int
    stored_at: float


class Workload:
    def __init__(self, settings: dict[str, object], seed: str) -> None:
        self.producer = Producer({**settings, 'enable.idempotence': True})
        self.dice = random.Random(f'{seed} workload')
        self.lock = threading.Lock()
        self.partitions = PARTITIONS
        self.sent = 0
        self.events: dict[int, Event] = {}      # the first copy of each
        self.ends: dict[int, int] = {}

    def send(self, per_partition: int) -> dict[int, int]:
        """Returns the partitions' end offsets, once Kafka has the events."""
        with self.lock:
            for _ in range(per_partition * self.partitions):
                self.send_one()
            if self.producer.flush(180):
                raise TimeoutError('Kafka does not acknowledge events')
            return dict(self.ends)

    def send_one(self) -> None:
        self.sent += 1
        number = self.sent
        key = number % (self.partitions * KEYS_PER_PARTITION)
        [kind] = self.dice.choices(list(KINDS), list(KINDS.values()))
        for _ in range(2 if self.dice.random() < DUPLICATE_SHARE else 1):
            self.producer.produce(TOPIC, json.dumps({'number': number, 'kind': kind}), str(key),
                                  partition=key % self.partitions, headers={'ce_id': f'event-{number}'},
                                  on_delivery=partial(self.record, number, kind))

    def record(self, number: int, kind: str, error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)
        partition, offset = message.partition(), message.offset()
        self.events.setdefault(number, Event(number, kind, message.key(), partition, offset, time.time()))
        self.ends[partition] = offset + 1

    def find_new_partitions(self) -> bool:
        with self.lock:
            known = self.partitions
            self.partitions = max(known, len(self.producer.list_topics(TOPIC, 5).topics[TOPIC].partitions))
            return self.partitions > known

    @contextmanager
    def trickle(self, seconds: float) -> Iterator[None]:
        """Sends an event to every partition at that interval."""
        def keep_sending() -> None:
            while not ended.is_set():
                self.send(1)
                pause(seconds)

        ended = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(keep_sending)
            try:
                yield
            finally:
                ended.set()
                sending.result()
