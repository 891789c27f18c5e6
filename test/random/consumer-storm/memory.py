"""What the test remembers of a client outside the database, which may go back in time."""

from dataclasses import dataclass, field
from typing import NamedTuple, Self

import psycopg


class Snapshot(NamedTuple):
    """The events that a database has for one client."""
    effects: set[int]
    letters: set[int]

    @classmethod
    def read(cls, session: psycopg.Connection, client: str) -> Self:
        [(effects, letters)] = session.execute("""
            SELECT ARRAY(SELECT number FROM effect WHERE client = %(client)s),
                ARRAY(SELECT number FROM letter WHERE consumer = %(client)s AND number IS NOT NULL)""",
            {'client': client})
        return cls(set(effects), set(letters))


class Deletion(NamedTuple):
    partition: int
    oldest: int         # the offset of the first record that was left
    is_exact: bool      # whether the members could store their positions, so that they know where the gap begins


@dataclass
class Memory:
    """The sets have the numbers of events."""
    lost_effects: set[int] = field(default_factory=set)     # with the emits of their transactions
    redone: set[int] = field(default_factory=set)           # idem has to know that it redoes these
    excused: set[int] = field(default_factory=set)          # it redoes these too, but can't know that
    unsettled: set[int] = field(default_factory=set)        # Kafka had them when a database without their effect came
    vouched: set[int] = field(default_factory=set)          # the operator has requeued them with evidence
    given_up: set[int] = field(default_factory=set)         # the operator has settled them without the consumer
    deletions: list[Deletion] = field(default_factory=list)

    def note_loss(self, before: Snapshot, after: Snapshot, sent: set[int], forgotten: set[int]) -> None:
        """forgotten has the events of which only a member that is lost too knew that they were done."""
        lost = (before.effects | before.letters) - after.effects
        # A letter that has survived is not read from Kafka again.
        redone = lost - after.letters - forgotten
        self.lost_effects |= before.effects - after.effects
        self.redone |= redone
        self.excused |= (before.effects - after.effects) - redone
        self.unsettled |= sent - after.effects
