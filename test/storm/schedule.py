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
from stack import Stack

KINDS = ('cut', 'kill', 'freeze')


class Schedule:
    switch = 'failovers'

    def __init__(self, stack: Stack, seed: str, seconds: float) -> None:
        self.stack, self.seed = stack, seed
        self.end = time.monotonic() + seconds
        self.failed = threading.Event()
        self.faults: Counter[str] = Counter()
        self.switches = 0

    def idem_lanes(self) -> dict[str, Callable[[random.Random], None]]:
        return {'database': self.database, 'relay': partial(self.single, self.stack.relay)}

    def run(self) -> None:
        lanes = {**self.idem_lanes(), 'kafka': self.kafka,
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

    @contextmanager
    def fault(self, part: Any, kind: str) -> Iterator[None]:
        with getattr(part, kind)():
            self.faults[f'{kind} {part.name}'] += 1
            print(f'{time.strftime("%T")} {kind} {part.name}\n', end='', flush=True)
            yield

    def single(self, part: Any, dice: random.Random) -> None:
        for kind in self.deal(dice, [*KINDS, 'cut', 'freeze']):
            pause(dice.uniform(1.5, 5))
            with self.fault(part, kind):
                pause(4 if dice.random() < 0.05 else dice.uniform(0.05, 0.5))   # some outlast a lease

    def kafka(self, dice: random.Random) -> None:
        for broker, kind in self.deal(dice, [(broker, kind) for broker in self.stack.brokers for kind in KINDS]):
            pause(dice.uniform(4, 10))
            with self.fault(broker, kind):
                pause(dice.uniform(0.5, 5))
            self.stack.wait_for_kafka()

    def wait_for_payments(self) -> None:
        """However slow the machine is, a failover has to interrupt a system that works."""
        def answers() -> int:
            return (self.stack.folder / 'customers.journal').read_bytes().count(b'\n')

        before = wait_until('a customer has an answer', answers, FileNotFoundError)
        wait_until('payments go through', lambda: answers() >= before + 100)

    def database(self, dice: random.Random) -> None:
        """Alternates a short fault with one that lasts until the standby is promoted."""
        short = [('relay', 'crash'), *((role, kind) for role in ('standby', 'etcd') for kind in KINDS)]
        for (role, kind), fatal in zip(self.deal(dice, short), self.deal(dice, list(KINDS)), strict=False):
            parts = {**self.stack.parts, 'relay': self.stack.relay, 'standby': self.stack.wait_for_pair()[1]}
            with self.fault(parts[role], kind):
                pause(dice.uniform(0.2, 0.8))
            self.wait_for_payments()
            primary, standby = self.stack.wait_for_pair()
            with self.fault(primary, fatal):
                wait_until(f'{standby.name} is promoted', partial(self.stack.query, 'SELECT 1', standby),
                           psycopg.OperationalError)
                if fatal == 'cut':
                    # With these short timeouts Patroni demotes twice at once, and loses track of its postmaster.
                    primary.stop()
                    primary.start()
            self.switches += 1
