"""The operator of the losses, who tries a bulk requeue on each dead letter before deciding on it."""

import random

import psycopg
from memory import Memory
from pace import wait_until
from system import System

# No letter fits, or none can be requeued without evidence, or a member was in the way.  The next pass looks again.
NOTHING_DONE = ('P0002', 'ID002', '40P01')


class Operator:
    def __init__(self, system: System, memories: dict[str, Memory], seed: str) -> None:
        self.system, self.memories = system, memories
        self.dice = random.Random(f'{seed} operator')
        self.tried: set[tuple[str, int]] = set()     # the letters with ID010 that a bulk requeue has met

    def refused_events(self) -> list[int]:
        return [number for number, in self.system.query("""
            SELECT DISTINCT number FROM letter WHERE state = 'dead' AND starts_with(error, 'ID010') ORDER BY 1""")]

    def settle(self, ends: dict[int, int]) -> None:
        """Until no letter before those offsets is open."""
        def is_settled() -> bool:
            self.system.require_running()
            for client in self.system.clients:
                self.attend_to(client)
            places = self.system.query('SELECT kafka_partition, kafka_offset FROM idem.open_letters')
            return all(offset >= ends[partition] for partition, offset in places)

        wait_until('the dead letters are settled', is_settled, seconds=480)

    def attend_to(self, client: str) -> None:
        letters = self.system.query("""
            SELECT event_id, number, idem.letter_cause(error, held) FROM letter
            WHERE consumer = %s AND state = 'dead' AND NOT held""", client)
        refused = set()
        for event_id, number, cause in letters:
            if cause == 'Lost':
                self.call("SELECT inbox_discard(%s, %s, reason => 'deleted')", client, event_id)
            elif cause == 'ID010' and (client, number) in self.tried:
                self.decide(client, event_id, number)
            elif cause == 'ID010':
                refused.add((client, number))
        self.system.repair_letters()
        self.call("SELECT inbox_requeue(%s, reason => 'repaired')", client)
        self.tried |= refused

    def decide(self, client: str, event_id: object, number: int) -> None:
        memory = self.memories[client]
        sql, decided = self.dice.choice([
            ("""SELECT inbox_requeue(%s, %s, evidence => '"nobody has its events"')""", memory.vouched),
            ("SELECT inbox_discard(%s, %s, reason => 'its rows are gone')", memory.given_up),
            ("SELECT inbox_mark_applied(%s, %s, 'written by hand')", memory.given_up)])
        if self.call(sql, client, event_id):
            decided.add(number)

    def call(self, sql: str, *values: object) -> bool:
        try:
            self.system.query(sql, *values)
        except psycopg.Error as error:
            if error.sqlstate not in NOTHING_DONE:
                raise
            return False
        return True
