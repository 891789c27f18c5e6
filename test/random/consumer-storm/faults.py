"""The faults.  Each hits all groups while they have a backlog, and they catch up before the next one."""

import random
import signal
import time
from contextlib import ExitStack
from typing import NamedTuple

from brokers import NODES
from confluent_kafka import KafkaException
from pace import pause, wait_until
from parts import Part
from schedule import log
from system import BATCH_SIZES, System
from workload import TOPIC, Workload

FAULTS = ('reassignment', 'election', 'coordinator', 'partitions', 'rolling_restart', 'stop', 'kill', 'freeze',
          'database_restart', 'database_crash')
BACKLOG_PER_PARTITION = 20
SLOW_EFFECT_SECONDS = 0.2
LONGEST_SESSION_SECONDS = 45
CLEAN_EXITS = (0, 128 + signal.SIGTERM)     # the second is the JVM's


class Recovery(NamedTuple):
    """From the end of a fault until all groups have caught up."""
    fault: str
    start: float
    end: float


def stop_cleanly(members: list[Part]) -> None:
    for member in members:
        member.ask_to_end()
    for member in members:
        if (status := member.exit_status()) not in CLEAN_EXITS:
            raise RuntimeError(f'SIGTERM ended {member.name} with status {status}')


class Faults:
    def __init__(self, system: System, workload: Workload, seed: str) -> None:
        self.system, self.kafka, self.workload = system, system.kafka, workload
        self.dice = random.Random(f'{seed} faults')
        self.recoveries: list[Recovery] = []

    def run_round(self, faults: list[str]) -> None:
        for fault in self.dice.sample(faults, len(faults)):
            self.run_fault(fault)

    def run_fault(self, fault: str) -> None:
        self.build_backlog()
        log(fault)
        getattr(self, fault)()
        self.recover(fault)

    def build_backlog(self) -> None:
        self.set_pace(SLOW_EFFECT_SECONDS)
        self.workload.send(BACKLOG_PER_PARTITION)
        self.system.requeue_letters()
        pause(self.dice.uniform(0.5, 2))

    def recover(self, fault: str) -> None:
        start = time.time()
        try:
            pause(3)    # the backlog lasts while the clients react
            self.set_pace(0)
            self.system.wait_for_members()
            self.system.wait_for_commits(self.workload.send(1))
        finally:
            self.recoveries.append(Recovery(fault, start, time.time()))

    def set_pace(self, seconds: float) -> None:
        self.system.query('UPDATE pace SET seconds = %s', seconds)

    def some_partitions(self) -> list[int]:
        return self.dice.sample(range(self.workload.partitions), 3)

    def one_member_of_each_group(self) -> list[Part]:
        return self.system.members[self.dice.choice(list(BATCH_SIZES))]

    def move_from_leader(self, partition: int) -> None:
        leader = self.kafka.replicas(TOPIC, partition)[0]
        self.kafka.reassign(TOPIC, partition, [node for node in NODES if node != leader])

    def reassignment(self) -> None:
        for partition in self.some_partitions():
            self.move_from_leader(partition)

    def election(self) -> None:
        for partition in self.some_partitions():
            self.kafka.elect_follower(TOPIC, partition)

    def coordinator(self) -> None:
        self.kafka.elect_follower('__consumer_offsets', 0)

    def partitions(self) -> None:
        self.kafka.administrate(f'partitions {TOPIC} {self.workload.partitions + 2}')
        self.kafka.wait_until_in_sync()
        wait_until('the producer sees the new partitions', self.workload.find_new_partitions, KafkaException)

    def rolling_restart(self) -> None:
        for broker in self.dice.sample(self.kafka.parts, len(NODES)):
            broker.ask_to_end()
            broker.exit_status()
            broker.start()
            self.kafka.wait_until_in_sync()

    def stop(self) -> None:
        """Members leave, partitions move while the others are alone, and new members join.

        A member that is alone fetches from all brokers, and rejoins before those fetches end.  The dense traffic makes
        them return records.
        """
        members = self.one_member_of_each_group()
        stop_cleanly(members)
        with self.workload.trickle(0.4):
            for partition in self.some_partitions():
                pause(4)
                self.move_from_leader(partition)
        for member in members:
            member.start()

    def kill(self) -> None:
        with ExitStack() as faults:
            for member in self.one_member_of_each_group():
                faults.enter_context(member.kill())

    def freeze(self) -> None:
        """The members wake up with records of partitions that are no longer theirs."""
        with ExitStack() as faults:
            for member in self.one_member_of_each_group():
                faults.enter_context(member.freeze())
            pause(LONGEST_SESSION_SECONDS + 5)

    def database_restart(self, shutdown: int = signal.SIGINT) -> None:
        self.system.database.ask_to_end(shutdown)
        self.system.database.exit_status()
        pause(self.dice.uniform(0.5, 3))
        self.system.database.start()
        self.system.wait_for_database()

    def database_crash(self) -> None:
        self.database_restart(signal.SIGQUIT)
