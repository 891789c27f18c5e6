"""The loop of Inbox.consume, for any Kafka client.

It never sleeps.  A partition whose message has to wait is paused, and the loop goes on polling.  So the member stays
in its group and takes part in rebalances, and its other partitions go on.
"""

import logging
import threading
import time
from collections.abc import Awaitable, Iterable, Sequence
from typing import Protocol

from idem._common.redaction import safe_to_log
from idem._inbox.backlogs import OwnLetters, Queue
from idem._inbox.message import Message
from idem._inbox.steps import InboxSteps, Step

log = logging.getLogger('idem')

POLL_SECONDS = 0.1
REQUEUED_SECONDS = 1    # between two checks for requeued letters
CLOSE_SECONDS = 5       # for the last commit, and to leave the group
METADATA_MS = 60_000    # between two checks for added partitions; both clients would take five minutes

Partition = tuple[str, int]


class Client(Protocol):
    async def poll(self, limit: int, seconds: float) -> None:
        """Calls the loop's receive and revoke."""

    def mark(self, message: Message) -> None:
        """The offset after this message may be committed."""

    def set_paused(self, partition: Partition, paused: bool) -> None: ...

    async def close(self) -> None: ...


class PartitionQueue(Queue):
    due = 0.0       # of time.monotonic
    paused = False


class ConsumerLoop:
    def __init__(self, steps: InboxSteps, topics: Sequence[str], batch_size: int) -> None:
        if isinstance(topics, str) or not topics:
            raise safe_to_log(TypeError("topics is a list of names, like ['shop.orders']"))
        if batch_size < 1:
            raise safe_to_log(ValueError('batch_size must be 1 or more'))
        self.steps = steps
        self.topics = list(topics)
        self.batch_size = batch_size
        self.queues: dict[Partition, PartitionQueue] = {}
        self.letters = OwnLetters(steps.consumer, topics, steps.handlers)
        self.letters_due = 0.0
        self.outage_until = 0.0
        self.is_working = False

    def receive(self, message: Message) -> None:
        self.queues.setdefault((message.topic, message.partition), PartitionQueue()).messages.append(message)

    def revoke(self, partitions: Iterable[Partition]) -> None:
        """Their next owner starts at the committed offset, also if it is this member."""
        for partition in partitions:
            self.queues.pop(partition, None)

    async def run(self, client: Client, stop: threading.Event) -> None:
        self.is_working = True
        try:
            while not stop.is_set():
                await client.poll(self.batch_size, 0 if self.is_due(self.letters_due) else POLL_SECONDS)
                await self.take_letters(stop)
                for partition, queue in sorted(self.queues.items(), key=lambda item: item[1].due):
                    await self.drain(client, partition, queue, stop)
        finally:
            self.is_working = False
            await client.close()

    async def drain(self, client: Client, partition: Partition, queue: PartitionQueue, stop: threading.Event) -> None:
        def is_ours() -> bool:
            return self.queues.get(partition) is queue      # aiokafka revokes at any time

        while is_ours() and queue.messages and self.is_due(queue.due) and not stop.is_set():
            step = await self.run_step(self.steps.step(queue, self.batch_size))
            queue.due = time.monotonic() + step.wait
            if step.done:
                last, _ = step.done[-1]
                client.mark(last)
        if is_ours() and queue.paused != bool(queue.messages):
            queue.paused = not queue.paused
            client.set_paused(partition, queue.paused)
        if is_ours() and not queue.messages:
            del self.queues[partition]

    async def take_letters(self, stop: threading.Event) -> None:
        """While both letters and messages wait, each get half of the time."""
        end_of_turn = time.monotonic() + REQUEUED_SECONDS
        while self.is_due(self.letters_due) and not stop.is_set():
            step = await self.run_step(self.steps.step_requeued(self.letters))
            if self.letters.is_idle or step.is_outage:      # the SQL skips a letter in its backoff
                self.letters_due = time.monotonic() + REQUEUED_SECONDS
            elif time.monotonic() > end_of_turn:
                self.letters_due = time.monotonic() + (REQUEUED_SECONDS if self.queues else 0)
                return

    async def run_step(self, work: Awaitable[Step]) -> Step:
        with self.steps.database._like_a_request():
            step = await work
        if step.is_outage:
            self.outage_until = time.monotonic() + step.wait
        return step

    def is_due(self, due: float) -> bool:
        return time.monotonic() >= max(due, self.outage_until)


def log_missing_records(partition: Partition, wanted: int, oldest: int) -> None:
    """For a partition that lacks the consumer's next offset."""
    if wanted < oldest:
        log.error('Kafka has deleted offsets %d to %d of %s/%d before they were read: unless those were only '
                  'markers of transactions, have their events sent again', wanted, oldest - 1, *partition)
    else:
        log.error('Kafka has no offset %d in %s/%d, which was truncated or created again: events may be missing',
                  wanted, *partition)
