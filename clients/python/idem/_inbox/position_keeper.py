"""Starts a member's partitions, and stores how far it has read them.  docs/internals/positions.md has the steps."""

import logging
import time
from collections.abc import Awaitable, Callable, Sequence

from idem._inbox.backlogs import Backlog, Chore
from idem._inbox.client import Client
from idem._inbox.positions import Offsets, Partition, Position, PositionStatements
from idem._inbox.status import Health
from idem._inbox.steps import InboxSteps, Step
from idem._inbox.waits import require_server
from idem._transactions.transaction import Transaction

log = logging.getLogger('idem')

RunStep = Callable[[Backlog, str, Awaitable[Step]], Awaitable[Step]]


class PositionKeeper:
    def __init__(self, steps: InboxSteps, group: str, health: Health, run_step: RunStep) -> None:
        self.steps = steps
        self.statements = PositionStatements(steps.consumer, group)
        self.health = health
        self.run_step = run_step
        self.waiting: dict[Partition, object] = {}  # for their start; each assignment has an object of its own
        self.started: dict[Partition, Position] = {}
        self.revoked: list[Position] = []  # until they are stored
        self.out_of_range: set[Partition] = set()  # until their next start
        self.start_due = 0.0

    def assign(self, partition: Partition) -> None:
        self.revoke(partition)
        self.waiting[partition] = object()
        self.health.begin(partition, 'waiting_for_kafka')
        self.start_due = 0.0

    def revoke(self, partition: Partition) -> None:
        self.waiting.pop(partition, None)
        if position := self.started.pop(partition, None):
            self.revoked.append(position)

    def offsets(self, partition: Partition, of_group: int | None, oldest: int, end: int) -> Offsets:
        """The end that a client is told stops at an open transaction, so only a fetch shows that a group is past it."""
        if of_group is not None and partition not in self.out_of_range:
            end = max(end, of_group)
        return Offsets(of_group, oldest, end)

    async def start(self, client: Client, read: Callable[[Position], None], partitions: list[Partition]) -> None:
        """Starts those about which Kafka and the database answer.  Retries of the others get little of the time."""

        def still_waits(partition: Partition) -> bool:
            return self.waiting.get(partition) is assignments[partition]  # aiokafka revokes at any time

        began = time.monotonic()
        assignments = {partition: self.waiting[partition] for partition in partitions}
        located = await client.locate(partitions)
        for position in await self._ask_for_starts(located) if located else []:
            if still_waits(position.partition):
                self._begin(client, position, located[position.partition].of_group)
                read(position)
        for partition in filter(still_waits, located):  # it is no longer Kafka that they wait for
            if self.health.troubles[partition].state != 'retrying':
                self.health.end(partition)
                self.health.begin(partition, 'retrying')
        if any(map(still_waits, partitions)):
            self.start_due = time.monotonic() + 3 * (time.monotonic() - began)

    async def _ask_for_starts(self, located: dict[Partition, Offsets]) -> list[Position]:
        """A member that has frozen may hold the lock of one partition's position, which must not stop the others."""

        async def start(transaction: Transaction) -> None:
            positions[:] = await self.statements.start(transaction, located)
            require_server(self.steps.server, positions[0].server)

        positions: list[Position] = []
        step = await self._store_and_run(start)
        if not step.is_transient:
            return positions
        if step.is_outage or step.is_other_server or len(located) == 1:
            return []
        return [position for one in located for position in await self._ask_for_starts({one: located[one]})]

    def _begin(self, client: Client, position: Position, of_group: int | None) -> None:
        partition = position.partition
        del self.waiting[partition]
        self.started[partition] = position
        self.out_of_range.discard(partition)
        self.health.end(partition)
        # A group without an offset gets none yet, or the next start would no longer have to find the last record.
        if of_group not in (None, position.first_offset):
            client.move_group(partition, position.first_offset)
            log.warning(
                "%s goes on in %s/%d at offset %d instead of its group's %d: %s",
                self.steps.consumer,
                *partition,
                position.first_offset,
                of_group,
                'the database may have lost effects' if position.redo_until else 'Kafka no longer has that one',
            )

    async def store(self) -> None:
        """An idle member has nothing to store."""
        if self._moved():
            await self._store_and_run(None)

    def doubt_what_is_stored(self) -> None:
        """If the server has changed and the commits to Kafka have failed, only this member knows how far it was."""
        for position in self.started.values():
            position.stored_offset = None

    async def rewind_replaced(self, client: Client) -> bool:
        """Moves the group to the oldest record where Kafka has replaced some.  Tells whether it has done so."""

        async def report(transaction: Transaction) -> None:
            for position in replaced:
                await self.statements.report_replaced(transaction, position.partition)

        replaced = [position for position in self.started.values() if position.is_replaced]
        if not replaced or (await self._store_and_run(report)).is_transient:
            return False
        for position in replaced:
            log.error('%s: Kafka has replaced records of %s/%d', self.steps.consumer, *position.partition)
            if self.started.get(position.partition) is position:
                client.move_group(position.partition, position.oldest)
        return True

    def _moved(self) -> Sequence[Position]:
        self.revoked = [position for position in self.revoked if position.has_moved()]
        return [*self.revoked, *(position for position in self.started.values() if position.has_moved())]

    async def _store_and_run(self, body: Callable[[Transaction], Awaitable[None]] | None) -> Step:
        """The positions come first, since they would undo a start that goes back."""

        async def store_and_run(transaction: Transaction) -> None:
            await self.statements.advance(transaction, advances)
            if body:
                await body(transaction)

        moved = self._moved()
        advances = [position.advance() for position in moved]
        chore = Chore(f'the positions of {self.steps.consumer}')
        step = await self.run_step(chore, str(chore), self.steps.step_chore(chore, store_and_run))
        if not step.is_transient:
            for position, advance in zip(moved, advances, strict=True):
                position.stored_offset = advance.next_offset
        return step
