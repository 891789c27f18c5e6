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
KINDS = {'sound': 97, 'poison': 2, 'flaky': 1}
DUPLICATE_SHARE = 0.02      # small, since a copy hides a loss


class Content(NamedTuple):
    """The value of a record."""
    number: int
    kind: str
    id: str
    emits: bool = False             # whether its effect does
    source: str | None = None       # only the service's own events have one


class Event(NamedTuple):
    content: Content
    key: bytes
    partition: int
    offsets: list[int]      # of all its copies
    stored_at: float

    @property
    def number(self) -> int:
        return self.content.number

    @property
    def kind(self) -> str:
        return self.content.kind

    @property
    def offset(self) -> int:
        return self.offsets[0]


class Workload:
    keys_per_partition = 2

    def __init__(self, settings: dict[str, object], seed: str) -> None:
        self.producer = Producer({**settings, 'enable.idempotence': True})
        self.dice = random.Random(f'{seed} workload')
        self.lock = threading.Lock()
        self.partitions = PARTITIONS
        self.sent = 0
        self.events: dict[int, Event] = {}
        self.ends: dict[int, int] = {}

    def send(self, per_partition: int) -> dict[int, int]:
        """Returns the partitions' end offsets, once Kafka has the events."""
        with self.lock:
            for _ in range(per_partition * self.partitions):
                self.send_one()
            return self.flush()

    def send_again(self, numbers: list[int]) -> dict[int, int]:
        with self.lock:
            for event in (self.events[number] for number in numbers):
                self.produce(event.content, event.key, event.partition)
            return self.flush()

    def flush(self) -> dict[int, int]:
        if self.producer.flush(180):
            raise TimeoutError('Kafka does not acknowledge events')
        return dict(self.ends)

    def send_one(self) -> None:
        self.sent += 1
        key = self.sent % (self.partitions * self.keys_per_partition)
        content = self.make_content(self.sent)
        for _ in range(2 if self.dice.random() < DUPLICATE_SHARE else 1):
            self.produce(content, str(key).encode(), key % self.partitions)

    def make_content(self, number: int) -> Content:
        [kind] = self.dice.choices(list(KINDS), list(KINDS.values()))
        return Content(number, kind, f'event-{number}')

    def produce(self, content: Content, key: bytes, partition: int) -> None:
        headers = {'ce_id': content.id} | ({'ce_source': content.source} if content.source else {})
        self.producer.produce(TOPIC, json.dumps(content._asdict()), key, partition=partition, headers=headers,
                              on_delivery=partial(self.record, content))

    def record(self, content: Content, error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)
        partition, offset = message.partition(), message.offset()
        event = self.events.setdefault(content.number, Event(content, message.key(), partition, [], time.time()))
        event.offsets.append(offset)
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
