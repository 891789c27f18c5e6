"""The faults in which the database or Kafka forgets something, and their lossless twins."""

import signal
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from itertools import cycle

from confluent_kafka import KafkaException, TopicPartition
from copies import Backup, Copy, Dump, Standby
from faults import BACKLOG_PER_PARTITION, Faults, Recovery, stop_cleanly
from letters import Operator
from memory import Deletion, Memory, Snapshot
from pace import pause, wait_until
from parts import Part
from schedule import log
from system import System, connect
from workload import TOPIC, Workload

WITH_REDO = ('lagging_promotion', 'site_loss', 'restored_backup', 'restored_dump')
LOSSES = (*WITH_REDO, 'expired_offsets', 'deleted_while_stopped', 'deleted_while_behind',
          'synchronous_promotion', 'database_restart', 'database_crash')
OVERLAPS = ('none', 'stop', 'kill', 'freeze', 'reassignment', 'database_crash')
ABRUPT_OVERLAPS = ('kill', 'freeze')    # a member can't tell anybody how far it has come
STOP_WITHOUT_COMMIT = ('kafkajs', 'platformatic')   # a rebalance does not wait for their transactions
REDO_EFFECT_SECONDS = 0.5
COPIES_OF_REFUSED_EVENTS = 3


class Losses(Faults):
    def __init__(self, system: System, workload: Workload, seed: str, overlaps: list[str]) -> None:
        super().__init__(system, workload, seed)
        self.memories = {client: Memory() for client in system.clients}
        self.operator = Operator(system, self.memories, seed)
        # Two rounds bring each of them during a redo, and after another fault.
        self.overlaps_of_redos = cycle(self.dice.sample(overlaps, len(overlaps)))
        self.other_overlaps = cycle(self.dice.sample(overlaps, len(overlaps)))
        self.members: list[Part] = [member for of_mode in system.members.values() for member in of_mode]

    def run_round(self, faults: list[str]) -> None:
        self.settle()
        super().run_round(faults)

    def run_fault(self, fault: str) -> None:
        self.overlap = next(self.overlaps_of_redos if fault in WITH_REDO else self.other_overlaps)
        super().run_fault(fault)

    def recover(self, fault: str) -> None:
        start = time.time()
        try:
            self.set_pace(REDO_EFFECT_SECONDS)
            self.wait_for_groups()
            pause(self.dice.uniform(0, 1.5))
            if self.overlap != 'none':
                log(f'  and {self.overlap}, with these effects left to redo: {self.count_missing()}')
                getattr(self, self.overlap)()
            pause(3)
            self.set_pace(0)
            self.settle()
            self.system.wait_for_members()
        finally:
            self.recoveries.append(Recovery(fault, start, time.time()))

    def wait_for_groups(self) -> None:
        """Until each is at work again, even if it only holds events."""
        def are_at_work() -> bool:
            self.system.require_running()
            return len(self.system.query("""
                SELECT client FROM effect WHERE applied_at > to_timestamp(%s)
                UNION SELECT consumer FROM letter WHERE created_at > to_timestamp(%s)""",
                since, since)) == len(self.system.clients)

        since = time.time()
        wait_until('all groups are at work', are_at_work)

    def count_missing(self) -> dict[str, int]:
        missing = {}
        for client, memory in self.memories.items():
            now = Snapshot.read(self.system.session, client)
            missing[client] = len(memory.lost_effects - now.effects - now.letters)
        return missing

    def settle(self) -> None:
        """A relay may send an event again, and such a copy must not get past the letter of its redo."""
        self.system.wait_for_commits(self.workload.send(1))
        refused = self.operator.refused_events()
        ends = self.workload.send_again(self.operator.dice.sample(refused, min(len(refused), COPIES_OF_REFUSED_EVENTS)))
        self.system.wait_for_commits(ends)
        self.operator.settle(ends)
        self.settled_ends = ends

    @contextmanager
    def members_stopped(self) -> Iterator[None]:
        stop_cleanly(self.members)
        yield
        for member in self.members:
            member.start()

    #
    # The database goes back
    #

    def get_ahead(self) -> None:
        """Gives the database much to lose: effects, dead letters, requeues, and a backlog that is half done."""
        self.set_pace(0)
        self.system.wait_for_commits(self.workload.send(BACKLOG_PER_PARTITION))
        self.build_backlog()

    def crash_between_commits(self) -> dict[str, Snapshot]:
        """Returns what the database had.  No answer to such a COMMIT is lost, so the members know all of that."""
        with connect(self.system.port) as gate:
            gate.execute('BEGIN; LOCK TABLE effect IN SHARE MODE')
            snapshots = {client: Snapshot.read(gate, client) for client in self.system.clients}
            wait_until('no member commits', lambda: not self.system.query("""
                SELECT 1 FROM pg_stat_activity
                WHERE usename = 'service' AND state = 'active' AND query ~* '^commit'"""))
            self.system.remove(self.system.database, signal.SIGQUIT)
            gate.close()
        return snapshots

    def uncommitted_events(self, client: str) -> set[int]:
        offsets = wait_until(f'{client} has offsets', lambda: self.system.committed(client, self.workload.ends),
                             KafkaException)
        return {event.number for event in list(self.workload.events.values())
                if event.offset >= offsets[event.partition]}

    def go_back_to(self, copy: Copy, forgetful_clients: Collection[str] = ()) -> None:
        before = self.crash_between_commits()
        pause(self.dice.uniform(0, 2))
        for client, memory in self.memories.items():
            may_forget = client in forgetful_clients or self.overlap in ABRUPT_OVERLAPS
            memory.note_loss(before[client], Snapshot.read(copy.session, client), set(self.workload.events),
                             forgotten=self.uncommitted_events(client) if may_forget else set())
        copy.take_over()

    def lagging_standby(self) -> Standby:
        standby = Standby(self.system)
        pause(self.dice.uniform(0, 2))
        standby.disconnect()
        self.get_ahead()
        return standby

    def lagging_promotion(self) -> None:
        self.go_back_to(self.lagging_standby())

    def site_loss(self) -> None:
        standby = self.lagging_standby()
        with ExitStack() as faults:
            for member in self.members:
                faults.enter_context(member.kill())
            self.go_back_to(standby, forgetful_clients=self.system.clients)

    def synchronous_promotion(self) -> None:
        standby = Standby(self.system)
        standby.make_synchronous()
        self.get_ahead()
        self.system.remove(self.system.database, signal.SIGQUIT)
        standby.disconnect()
        standby.take_over()

    def restore(self, copy: Copy) -> None:
        self.get_ahead()
        are_stopped = self.dice.random() < 0.5
        with ExitStack() as faults:
            if are_stopped:
                log('  with the members stopped')
                faults.enter_context(self.members_stopped())
            self.go_back_to(copy, forgetful_clients=STOP_WITHOUT_COMMIT if are_stopped else ())

    def restored_backup(self) -> None:
        self.restore(Backup(self.system))

    def restored_dump(self) -> None:
        self.restore(Dump(self.system))

    #
    # Kafka forgets
    #

    def expire_offsets(self) -> None:
        """The inbox forgets the old ids too, as after its sweep, so that an event which is read again shows."""
        def delete_group(client: str) -> bool:
            self.kafka.admin.delete_consumer_groups([client])[client].result()
            return True

        for client in self.system.clients:
            wait_until(f'the group {client} is deleted', lambda client=client: delete_group(client), KafkaException)
        old_ids = [event.content.id for event in list(self.workload.events.values())
                   if event.offsets[-1] < self.settled_ends[event.partition]]
        self.system.query('DELETE FROM idem.inbox WHERE event_id IN (SELECT idem.inbox_id(unnest(%s::text[])))',
                          old_ids)

    def delete_records(self) -> None:
        """Sends records, and deletes those of three partitions up to one of them."""
        ends = self.workload.send(10)
        is_exact = self.overlap not in (*ABRUPT_OVERLAPS, 'database_crash')
        for partition in self.some_partitions():
            oldest = ends[partition] - self.dice.choice([0, 1, 5])
            for memory in self.memories.values():
                memory.deletions.append(Deletion(partition, oldest, is_exact))
            [deleting] = self.kafka.admin.delete_records([TopicPartition(TOPIC, partition, oldest)]).values()
            deleting.result()

    def expired_offsets(self) -> None:
        with self.members_stopped():
            self.expire_offsets()

    def deleted_while_stopped(self) -> None:
        with self.members_stopped():
            if self.dice.random() < 0.5:
                log('  with expired offsets')
                self.expire_offsets()
            self.delete_records()

    def deleted_while_behind(self) -> None:
        """The clients fetch far ahead, so they fall behind only while they are suspended.  They keep their groups."""
        with ExitStack() as faults:
            for member in self.members:
                faults.enter_context(member.freeze())
            self.workload.send(1)   # answers the fetches that are under way
            pause(1)
            self.delete_records()
