"""The checker of the losses.  It adds the checks of redone events and of gaps to those of the ledger."""

import re
from dataclasses import dataclass, replace
from typing import NamedTuple

import ledger
from memory import Deletion, Memory
from system import BATCH_SIZES, System
from workload import Event


class Gap(NamedTuple):
    """What a dead letter with the cause Lost says.  If it names no deleted offsets, the range is empty."""
    partition: int
    offsets: range

    def has(self, event: Event) -> bool:
        return event.partition == self.partition and all(offset in self.offsets for offset in event.offsets)


@dataclass(frozen=True)
class LossLedger:
    events: dict[int, Event]
    memory: Memory
    applied: set[int]
    transactions: dict[int, str]    # of their effects
    letters: set[int]       # the events that have a dead letter, even a held one
    refused: set[int]       # those whose letter has the cause ID010
    emitting: set[int]      # the events whose effects emit
    orphans: set[int]       # the own events that the outbox has lost
    gaps: list[Gap]


def read_gaps(system: System, client: str) -> list[Gap]:
    gaps = []
    for partition, error in system.query(
            "SELECT kafka_partition, error FROM letter WHERE consumer = %s AND starts_with(error, 'Lost:')", client):
        named = re.search(r'deleted offsets (\d+) to (\d+)', error)
        gaps.append(Gap(partition, range(int(named[1]), int(named[2]) + 1) if named else range(0)))
    return gaps


def read(system: System, client: str, events: dict[int, Event], memory: Memory) -> LossLedger:
    def numbers(sql: str) -> set[int]:
        return {number for number, in system.query(sql, client) if number is not None}

    outbox = {event_id for event_id, in system.query('SELECT event_id::text FROM idem.outbox')}
    return LossLedger(
        events, memory,
        applied=numbers('SELECT number FROM effect WHERE client = %s'),
        transactions=dict(system.query('SELECT number, transaction::text FROM effect WHERE client = %s', client)),
        letters=numbers('SELECT number FROM letter WHERE consumer = %s'),
        refused=numbers("SELECT number FROM letter WHERE consumer = %s AND error ~ 'ID010'"),
        emitting={number for number, event in events.items() if event.content.emits},
        orphans={number for number, event in events.items() if event.content.source and event.content.id not in outbox},
        gaps=read_gaps(system, client))


def in_gaps(books: LossLedger) -> set[int]:
    return {number for number, event in books.events.items() if any(gap.has(event) for gap in books.gaps)}


def violations(books: LossLedger) -> dict[str, set[int]]:
    unchecked = (books.memory.redone & books.applied) - books.memory.vouched
    may_be_refused = books.memory.unsettled & (books.emitting | books.orphans)
    return {
        'emitted twice without evidence': unchecked & books.emitting & books.memory.lost_effects,
        'redone letters that emitted without evidence': unchecked & books.emitting & books.letters,
        'own, lost and redone without evidence': unchecked & books.orphans,
        'refused with ID010 without a cause': books.refused - may_be_refused}


def begins_too_early(books: LossLedger, gap: Gap) -> bool:
    """It may have the one transaction that was under way when its partition went to the next owner."""
    done = {number for number in books.applied | books.letters if gap.has(books.events[number])}
    transactions = {books.transactions[number] for number in done - books.letters}
    return len(transactions) > 1 or any(
        books.events[number].offset >= gap.offsets.start + max(BATCH_SIZES.values()) for number in done)


def is_true(books: LossLedger, gap: Gap) -> bool:
    return bool(gap.offsets) and any(
        (deletion.partition, deletion.oldest) == (gap.partition, gap.offsets.stop)
        and not (deletion.is_exact and begins_too_early(books, gap)) for deletion in books.memory.deletions)


def planted(books: LossLedger, event: Event) -> dict[str, LossLedger]:
    """For each check, a copy in which an event that was simply applied violates it."""
    one = {event.number}
    redone = replace(books, memory=replace(books.memory, redone=one, lost_effects=one))
    return {
        'emitted twice without evidence': replace(redone, emitting=one),
        'redone letters that emitted without evidence': replace(redone, emitting=one, letters=one),
        'own, lost and redone without evidence': replace(redone, orphans=one),
        'refused with ID010 without a cause': replace(books, refused=one)}


def misses_false_gap(books: LossLedger, event: Event) -> bool:
    """Plants a gap without a deletion, and one that begins too early."""
    gap = Gap(event.partition, range(event.offset - max(BATCH_SIZES.values()), event.offsets[-1] + 1))
    return any(is_true(replace(books, memory=replace(books.memory, deletions=deletions)), gap) for deletions in (
        [], [Deletion(gap.partition, gap.offsets.stop, is_exact=True)]))


def failures(books: LossLedger) -> list[str]:
    found = [f'a letter tells of the gap {gap}, which is false' for gap in books.gaps if not is_true(books, gap)]
    plain = books.events[min(books.applied - books.letters - books.emitting - books.orphans)]
    if misses_false_gap(books, plain):
        found.append('the checker misses a planted gap that is false')
    copies = planted(books, plain)
    for check, numbers in violations(books).items():
        if numbers:
            found.append(ledger.describe(check, [books.events[number] for number in numbers]))
        elif not violations(copies[check])[check]:
            found.append(f'the checker misses a planted event among those that are {check}')
    return found


def check(system: System, client: str, events: dict[int, Event], memory: Memory) -> list[str]:
    books = read(system, client, events, memory)
    deleted = in_gaps(books)
    print(f'{client}: {len(books.applied)} effects, {len(memory.lost_effects)} lost by the database '
          f'({len(memory.excused)} within known limits), {len(books.refused)} letters with ID010 '
          f'({len(books.refused & books.orphans)} of own events, {len(memory.vouched)} requeued with evidence), '
          f'{len(books.gaps)} gaps with {len(deleted)} events')
    basic = ledger.read(system, client, events)
    # A frozen member can wake up with a deleted record, when the next owner has already gone on behind the gap.
    basic = replace(basic, letters=basic.letters - books.refused, may_be_late=basic.may_be_late | deleted,
                    covered=frozenset(deleted | (books.refused & memory.given_up)))
    return [f'{client}: {failure}' for failure in ledger.failures(basic) + failures(books)]
