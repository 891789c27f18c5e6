"""The consumer groups of this process.  Two inboxes in one would each get only some of a topic's partitions."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from idem._common.faults import Misuse
from idem._inbox.consumer import ConsumerLoop


class Member(NamedTuple):
    brokers: object
    group: str
    loop: ConsumerLoop

    def shares_partitions(self, other: Member) -> bool:
        is_same_group = (self.brokers, self.group) == (other.brokers, other.group)
        return is_same_group and not set(self.loop.topics).isdisjoint(other.loop.topics)

    def inbox(self) -> tuple[str, set[bytes | None]]:
        return self.loop.steps.consumer, set(self.loop.steps.handlers.effects)


members: list[Member] = []
lock = threading.Lock()


@contextmanager
def membership(brokers: object, group: str, loop: ConsumerLoop) -> Iterator[None]:
    member = Member(brokers, group, loop)
    with lock:
        if any(member.shares_partitions(other) and member.inbox() != other.inbox() for other in members):
            raise Misuse(
                f'another inbox already reads this topic in the group "{group}", so each would miss events: '
                'use one inbox with a mapping from event type to effect, or a group for each inbox'
            )
        members.append(member)
    try:
        yield
    finally:
        with lock:
            members.remove(member)
