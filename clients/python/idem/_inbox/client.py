"""What the loop of Inbox.consume needs of a Kafka client."""

from collections.abc import Collection
from typing import Protocol

from idem._inbox.message import Message
from idem._inbox.positions import Offsets, Partition, Position

CLOSE_SECONDS = 5  # for the last commit, and to leave the group
LOCATE_SECONDS = 5  # for Kafka's answer about the offsets of partitions
METADATA_MS = 60_000  # between two checks for added partitions; both clients would take five minutes


class Client(Protocol):
    """It contacts Kafka only at its first poll, and again at the first one after a close."""

    async def poll(self, limit: int, seconds: float) -> None:
        """Calls the loop's assign, receive, revoke and setters.  It delivers nothing for a busy partition.

        Where the loop lets a partition advance, it also marks the client's position, which is past the markers of
        transactions and past aborted records.  Otherwise the group's lag would never reach zero.
        """

    async def locate(self, partitions: Collection[Partition]) -> dict[Partition, Offsets]:
        """For those of the partitions about which Kafka answers."""

    def read(self, position: Position) -> None:
        """Begins to read a partition that has waited for its start."""

    def move_group(self, partition: Partition, offset: int) -> None:
        """Commits this offset, also if the group is further."""

    def mark(self, message: Message) -> None:
        """The offset after this message may be committed."""

    def set_paused(self, partition: Partition, paused: bool) -> None: ...

    async def close(self) -> None: ...
