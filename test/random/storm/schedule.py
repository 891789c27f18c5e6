"""The seeded schedule.  Each lane has its own parts and runs beside the others, so faults overlap."""

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

import psycopg
from pace import pause, wait_until
from parts import Node
from stack import Stack

KINDS = ('cut', 'kill', 'freeze')
# What ends the waits of commits for the standby, and so makes them visible without it.
ENDINGS = ('cancel', 'terminate', 'crash')


def log(text: str) -> None:
    print(f'{time.strftime("%T")} {text}\n', end='', flush=True)    # in one piece, since lanes are threads


class Schedule:
    crashing = 'relay'      # the part whose crash takes the primary through recovery

    def __init__(self, stack: Stack, seed: str, seconds: float) -> None:
        self.stack, self.seed = stack, seed
        self.end = time.monotonic() + seconds
        self.failed = threading.Event()
        self.faults: Counter[str] = Counter()
        self.failovers = 0

    def run(self) -> None:
        lanes = {'database': self.database, 'relay': self.relay, 'kafka': self.kafka,
                 **{part.name: partial(self.single, part) for part in self.stack.applications}}
        with ThreadPoolExecutor(len(lanes)) as pool:
            try:
                list(pool.map(self.run_lane, lanes, lanes.values()))
            finally:
                self.failed.set()

    def run_lane(self, name: str, lane: Callable[[random.Random], None]) -> None:
        try:
            lane(random.Random(f'{self.seed} {name}'))
        except Exception:
            self.failed.set()
            raise

    def deal(self, dice: random.Random, deck: list[Any]) -> Iterator[Any]:
        """Goes through the shuffled deck again and again, until the time is up."""
        while True:
            for card in dice.sample(deck, len(deck)):
                yield card
                if time.monotonic() > self.end or self.failed.is_set():
                    return

    def count(self, part: Any, kind: str) -> None:
        self.faults[f'{kind} {part.name}'] += 1
        log(f'{kind} {part.name}')

    @contextmanager
    def fault(self, part: Any, kind: str) -> Iterator[None]:
        with getattr(part, kind)():
            self.count(part, kind)
            yield

    def single(self, part: Any, dice: random.Random) -> None:
        for kind in self.deal(dice, [*KINDS, 'cut', 'freeze']):
            pause(dice.uniform(1.5, 5))
            with self.fault(part, kind):
                pause(4 if dice.random() < 0.05 else dice.uniform(0.05, 0.5))   # some outlast a lease

    def relay(self, dice: random.Random) -> None:
        self.single(self.stack.relay, dice)

    def kafka(self, dice: random.Random) -> None:
        for broker, kind in self.deal(dice, [(broker, kind) for broker in self.stack.kafka.parts for kind in KINDS]):
            pause(dice.uniform(4, 10))
            with self.fault(broker, kind):
                pause(dice.uniform(0.5, 5))
            self.stack.kafka.wait_until_in_sync()

    def wait_for_payments(self) -> None:
        """However slow the machine is, a failover has to interrupt a system that works."""
        def answers() -> int:
            return (self.stack.folder / 'customers.journal').read_bytes().count(b'\n')

        before = wait_until('a customer has an answer', answers, FileNotFoundError)
        wait_until('payments go through', lambda: answers() >= before + 100)

    def database(self, dice: random.Random) -> None:
        """Alternates a short fault with one that lasts until the standby is promoted."""
        short = [(self.crashing, 'crash'), *((role, kind) for role in ('standby', 'etcd') for kind in KINDS)]
        for (role, kind), fatal in zip(self.deal(dice, short), self.deal(dice, [*KINDS, *ENDINGS]), strict=False):
            with self.fault(self.database_part(role), kind):
                pause(dice.uniform(0.2, 0.8))
            self.wait_for_payments()
            primary, standby = self.stack.wait_for_pair()
            with self.fault(primary, 'strand' if fatal in ENDINGS else fatal):
                if fatal in ENDINGS:
                    self.end_waits(primary, fatal)
                self.wait_for_primary(standby)
                if fatal == 'cut':
                    # With these short timeouts Patroni demotes twice at once, and loses track of its postmaster.
                    primary.stop()
                    primary.start()
            self.failovers += 1

    def database_part(self, role: str) -> Any:
        primary, standby = self.stack.wait_for_pair()
        if role == 'relay':
            return self.stack.relay
        return {'primary': primary, 'standby': standby, 'etcd': self.stack.parts['etcd']}[role]

    def wait_for_primary(self, node: Node) -> None:
        wait_until(f'{node.name} is a primary', partial(self.stack.query, 'SELECT 1', node), psycopg.OperationalError)

    def end_waits(self, primary: Node, ending: str) -> None:
        """Makes commits visible that the standby will never have, and leaves the clients time to retry."""
        pause(1)
        if ending == 'crash':
            with self.fault(primary, ending):
                pause(0.5)
            self.wait_for_primary(primary)
            pause(3)
            return
        self.count(primary, ending)
        for _ in range(8):      # the retries wait too
            self.stack.query(f"SELECT count(pg_{ending}_backend(pid)) FROM pg_stat_activity "
                             "WHERE wait_event = 'SyncRep'", primary)
            pause(0.5)
