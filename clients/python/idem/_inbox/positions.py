"""How far a partition has been read, and the statements of sql/parts/56_inbox_position.sql, which decides."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from idem._inbox.message import Message
from idem._transactions.parameters import array_of
from idem._transactions.transaction import Transaction

Partition = tuple[str, int]

OWNER = 'CAST(:consumer AS text), CAST(:group AS text)'
BOUND_WAITS = "SELECT set_config('lock_timeout', '200ms', true) AS bound"
START = f"""
SELECT p.topic, p.number, started.*
FROM unnest(CAST(CAST(:topics AS text) AS text[]), CAST(CAST(:numbers AS text) AS integer[]),
        CAST(CAST(:of_group AS text) AS bigint[]), CAST(CAST(:oldest AS text) AS bigint[]),
        CAST(CAST(:ends AS text) AS bigint[])) AS p (topic, number, of_group, oldest, end_offset),
    inbox_start({OWNER}, p.topic, p.number, p.of_group, p.oldest, p.end_offset) AS started"""
ADVANCE = f"""
SELECT inbox_advance({OWNER}, p.topic, p.number, p.server, p.next_offset, p.last_offset, p.last_record) AS done
FROM unnest(CAST(CAST(:topics AS text) AS text[]), CAST(CAST(:numbers AS text) AS integer[]),
    CAST(CAST(:servers AS text) AS text[]), CAST(CAST(:next_offsets AS text) AS bigint[]),
    CAST(CAST(:last_offsets AS text) AS bigint[]), CAST(CAST(:last_records AS text) AS bytea[]))
    AS p (topic, number, server, next_offset, last_offset, last_record)"""
REPLACED = f'SELECT inbox_replaced({OWNER}, CAST(:topic AS text), CAST(:number AS integer)) AS done'


class Offsets(NamedTuple):
    """What Kafka has of a partition."""

    of_group: int | None
    oldest: int
    end: int

    def lack_that_of_group(self) -> bool:
        return self.of_group is None or not self.oldest <= self.of_group <= self.end


class Record(NamedTuple):
    offset: int
    fingerprint: bytes

    @classmethod
    def of(cls, message: Message, timestamp: int) -> Record:
        return cls(message.offset, b'%d %s' % (timestamp, (message.header('ce_id') or b'')[:255]))


class Advance(NamedTuple):
    """A position at one moment."""

    partition: Partition
    server: str
    next_offset: int
    last: Record | None


@dataclass
class Position:
    """Of one partition, from its start until it is revoked."""

    partition: Partition
    server: str
    oldest: int
    first_offset: int
    redo_until: int
    expected: Record | None  # the last one that was done before the start
    must_find_expected: bool = False  # without the group's offset, nothing else shows that the topic is the same

    def __post_init__(self) -> None:
        self.next_offset = self.first_offset
        self.stored_offset: int | None = self.first_offset
        self.last_done: tuple[Message, int] | None = None  # with its timestamp
        self.is_replaced = False

    def read_from(self) -> int:
        return self.expected.offset if self.expected else self.first_offset

    def admits(self, message: Message, timestamp: int) -> bool:
        """Whether a delivered message is to be handled."""
        if self.expected and message.offset == self.expected.offset:
            self.is_replaced = Record.of(message, timestamp) != self.expected
            self.must_find_expected = False
        self.note_reached(message.offset)
        return message.offset >= self.first_offset and not self.is_replaced

    def note_reached(self, offset: int) -> None:
        """The client has delivered all records before this offset."""
        if self.must_find_expected and self.expected and offset > self.expected.offset:
            self.is_replaced = True

    def note_done(self, message: Message, timestamp: int) -> None:
        self.next_offset = message.offset + 1
        self.last_done = message, timestamp

    def has_moved(self) -> bool:
        return self.next_offset != self.stored_offset

    def advance(self) -> Advance:
        last = Record.of(*self.last_done) if self.last_done else None
        return Advance(self.partition, self.server, self.next_offset, last)


class PositionStatements:
    def __init__(self, consumer: str, group: str) -> None:
        self.owner = {'consumer': consumer, 'group': group}

    async def advance(self, transaction: Transaction, advances: Sequence[Advance]) -> None:
        """It also bounds the transaction's waits for a member that has frozen."""
        await transaction.query(BOUND_WAITS)
        if advances:
            await transaction.query(
                ADVANCE,
                **self.owner,
                **names_of([one.partition for one in advances]),
                servers=array_of(one.server for one in advances),
                next_offsets=numbers_of(one.next_offset for one in advances),
                last_offsets=numbers_of(one.last.offset if one.last else None for one in advances),
                last_records=array_of(one.last.fingerprint if one.last else None for one in advances),
            )

    async def report_replaced(self, transaction: Transaction, partition: Partition) -> None:
        topic, number = partition
        await transaction.query(REPLACED, **self.owner, topic=topic, number=number)

    async def start(self, transaction: Transaction, located: Mapping[Partition, Offsets]) -> list[Position]:
        rows = await transaction.query(
            START,
            **self.owner,
            **names_of(list(located)),
            of_group=numbers_of(offsets.of_group for offsets in located.values()),
            oldest=numbers_of(offsets.oldest for offsets in located.values()),
            ends=numbers_of(offsets.end for offsets in located.values()),
        )
        return [
            Position(
                (row.topic, row.number),
                row.server,
                located[row.topic, row.number].oldest,
                row.next_offset,
                row.redo_until,
                None if row.last_offset is None else Record(row.last_offset, bytes(row.last_record)),
                must_find_expected=located[row.topic, row.number].of_group is None,
            )
            for row in rows
        ]


def names_of(partitions: list[Partition]) -> dict[str, str]:
    return {
        'topics': array_of(topic for topic, _ in partitions),
        'numbers': numbers_of(number for _, number in partitions),
    }


def numbers_of(numbers: Iterable[int | None]) -> str:
    return array_of(None if number is None else str(number) for number in numbers)
