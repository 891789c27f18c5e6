"""The checker, which compares one client's effects with the events that Kafka has acknowledged."""

from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from itertools import pairwise

from system import ORDERED, System
from workload import Event


@dataclass(frozen=True)
class Ledger:
    events: dict[int, Event]
    effects: list[int]      # the events' numbers, in the order in which they were applied
    letters: set[int]       # the events that have failed and become dead letters
    may_be_late: set[int]   # the events that are exempt from the order of their key


def read(system: System, client: str, events: dict[int, Event]) -> Ledger:
    effects = system.query('SELECT number FROM effect WHERE client = %s ORDER BY position', client)
    letters = {number for number, in system.query("""
        SELECT number FROM unnest(%s::integer[]) AS number
        JOIN idem.dead_letter ON consumer = %s AND event_id = idem.inbox_id('event-' || number) AND NOT held""",
        list(events), client)}
    return Ledger(events, [number for number, in effects], letters, may_be_late=set() if ORDERED else letters)


def sequences(ledger: Ledger) -> list[list[Event]]:
    """For each key within a partition, the events that must be in order, as they were applied."""
    by_key = defaultdict(list)
    for number in ledger.effects:
        if number in ledger.events and number not in ledger.may_be_late:
            event = ledger.events[number]
            by_key[event.partition, event.key].append(event)
    return list(by_key.values())


def violations(ledger: Ledger) -> dict[str, set[int]]:
    return {
        'lost': set(ledger.events) - set(ledger.effects),
        'applied twice': {number for number, count in Counter(ledger.effects).items() if count > 1},
        'out of order': {later.number for sequence in sequences(ledger) for earlier, later in pairwise(sequence)
                         if later.offset < earlier.offset},
        'dead without a cause': {number for number in ledger.letters if ledger.events[number].kind != 'poison'}}


def planted(ledger: Ledger) -> dict[str, Ledger]:
    """For each check, a copy with a violation."""
    first, second = [event.number for event in max(sequences(ledger), key=len) if event.kind == 'sound'][:2]
    swap = {first: second, second: first}
    return {
        'lost': replace(ledger, effects=[number for number in ledger.effects if number != first]),
        'applied twice': replace(ledger, effects=[*ledger.effects, first]),
        'out of order': replace(ledger, effects=[swap.get(number, number) for number in ledger.effects]),
        'dead without a cause': replace(ledger, letters={*ledger.letters, first})}


def failures(ledger: Ledger) -> list[str]:
    found = []
    copies = planted(ledger)
    for check, numbers in violations(ledger).items():
        if numbers:
            places = sorted((ledger.events[number].partition, ledger.events[number].offset) for number in numbers)
            found.append(f'{len(numbers)} events are {check}; the first partitions and offsets: {places[:10]}')
        elif not violations(copies[check])[check]:
            found.append(f'the checker misses a planted event that is {check}')
    return found
