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
    covered: frozenset[int] = frozenset()   # the events that need no effect, since a dead letter has told of them


def read(system: System, client: str, events: dict[int, Event]) -> Ledger:
    effects = system.query('SELECT number FROM effect WHERE client = %s ORDER BY position', client)
    letters = {number for number, in system.query(
        'SELECT number FROM letter WHERE consumer = %s AND NOT held AND number IS NOT NULL', client)}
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
        'lost': set(ledger.events) - set(ledger.effects) - ledger.covered,
        'applied twice': {number for number, count in Counter(ledger.effects).items() if count > 1},
        'out of order': {later.number for sequence in sequences(ledger) for earlier, later in pairwise(sequence)
                         if later.offset < earlier.offset},
        'dead without a cause': {number for number in ledger.letters if ledger.events[number].kind != 'poison'}}


def planted(ledger: Ledger) -> dict[str, Ledger]:
    """For each check, a copy with a violation."""
    first, second = [event.number for event in max(sequences(ledger), key=len)
                     if event.kind == 'sound' and event.number not in ledger.covered][:2]
    swap = {first: second, second: first}
    return {
        'lost': replace(ledger, effects=[number for number in ledger.effects if number != first]),
        'applied twice': replace(ledger, effects=[*ledger.effects, first]),
        'out of order': replace(ledger, effects=[swap.get(number, number) for number in ledger.effects]),
        'dead without a cause': replace(ledger, letters={*ledger.letters, first})}


def describe(check: str, events: list[Event]) -> str:
    places = sorted((event.partition, event.offset) for event in events)
    return f'{len(events)} events are {check}; the first partitions and offsets: {places[:10]}'


def failures(ledger: Ledger) -> list[str]:
    found = []
    copies = planted(ledger)
    for check, numbers in violations(ledger).items():
        if numbers:
            found.append(describe(check, [ledger.events[number] for number in numbers]))
        elif not violations(copies[check])[check]:
            found.append(f'the checker misses a planted event that is {check}')
    return found
