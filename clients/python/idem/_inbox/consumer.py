"""The loop of Inbox.consume, for any Kafka client.

It never sleeps.  A partition whose message has to wait is paused, and the loop goes on polling.  So the member stays
in its group and takes part in rebalances, and its other partitions go on.
"""

import asyncio
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from idem._common.redaction import safe_to_log
from idem._inbox.message import Message
from idem._inbox.steps import InboxSteps, Queue, RequeuedLetters, Step

POLL_SECONDS = 0.1
REQUEUED_SECONDS = 1    # between two checks for requeued letters
CLOSE_SECONDS = 5       # for the last commit, and to leave the group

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
        self.letters = RequeuedLetters()
        self.letters_due = 0.0
        self.outage_until = 0.0

    def receive(self, message: Message) -> None:
        self.queues.setdefault((message.topic, message.partition), PartitionQueue()).messages.append(message)

    def revoke(self, partitions: Iterable[Partition]) -> None:
        """Their next owner starts at the committed offset, also if it is this member."""
        for partition in partitions:
            self.queues.pop(partition, None)

    async def run(self, client: Client, stop: threading.Event) -> None:
        try:
            while not stop.is_set():
                await client.poll(self.batch_size, 0 if self.is_due(self.letters_due) else POLL_SECONDS)
                await self.take_letter()
                for partition, queue in sorted(self.queues.items(), key=lambda item: item[1].due):
                    await self.drain(client, partition, queue, stop)
        finally:
            await client.close()

    async def drain(self, client: Client, partition: Partition, queue: PartitionQueue, stop: threading.Event) -> None:
        def is_ours() -> bool:
            return self.queues.get(partition) is queue      # aiokafka revokes at any time

        while is_ours() and queue.messages and self.is_due(queue.due) and not stop.is_set():
            step = await self.steps.step(queue, self.batch_size)
            queue.due = time.monotonic() + step.wait
            self.note_outage(step)
            if step.done:
                last, _ = step.done[-1]
                client.mark(last)
        if is_ours() and queue.paused != bool(queue.messages):
            queue.paused = not queue.paused
            client.set_paused(partition, queue.paused)
        if is_ours() and not queue.messages:
            del self.queues[partition]

    async def take_letter(self) -> None:
        if self.is_due(self.letters_due):
            step = await self.steps.step_requeued(self.letters)
            self.note_outage(step)
            is_busy = step.done or step.wait or self.letters.uncounted      # inbox_take skips a letter in its backoff
            self.letters_due = time.monotonic() + (0 if is_busy and not step.is_outage else REQUEUED_SECONDS)

    def note_outage(self, step: Step) -> None:
        if step.is_outage:
            self.outage_until = time.monotonic() + step.wait

    def is_due(self, due: float) -> bool:
        return time.monotonic() >= max(due, self.outage_until)


@contextmanager
def exit_on_sigterm(interrupt: Callable[[], object]) -> Iterator[None]:
    """Unless the program handles SIGTERM, that interrupts the block, and then ends the program like sys.exit()."""
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return
    terminated = False

    def terminate(*_: object) -> None:
        nonlocal terminated
        terminated = True
        interrupt()

    signal.signal(signal.SIGTERM, terminate)
    try:
        yield
    except asyncio.CancelledError:
        if not terminated:
            raise
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    if terminated:
        sys.exit()
