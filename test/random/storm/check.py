"""Compares the records of the banks, the clients, the database and Kafka.

It imports nothing of idem and calls none of its functions: it reads journals, tables (psql) and topics (kcat).
"""

import json
import subprocess
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

Rows = list[tuple[str, ...]]


class Books(NamedTuple):
    charges: Rows       # order, reference
    answers: Rows       # order, payment, reference: what customers were told
    committed: Rows     # event id: one of each batch whose synchronous COMMIT returned
    payments: Rows      # order, payment, reference (empty if declined)
    seats: Rows         # order
    counters: Rows      # key, last number
    outbox: Rows        # event id, key, number
    kafka: Rows         # the same, in the order of each partition


def read(folder: Path, dsn: str, brokers: str) -> Books:
    def output(*command: str) -> Rows:
        text = subprocess.check_output(command, text=True, timeout=600)
        return [tuple(line.split('|')) for line in text.splitlines()]

    def table(sql: str) -> Rows:
        return output('psql', '-XAt', '-d', dsn, '-c', sql)

    def journal(name: str) -> Rows:
        return [tuple(json.loads(line)) for line in (folder / f'{name}.journal').read_text().splitlines()]

    return Books(
        [row[1:] for row in journal('remembering') + journal('forgetful') if row[2]],
        journal('customers'), journal('writer'), table('SELECT order_id, payment_id, bank_ref FROM payment'),
        table('TABLE seat'), table('TABLE counter'), table('SELECT event_id, partition_key, payload FROM idem.outbox'),
        [(headers.partition('ce_id=')[2][:36], key, value) for topic in ('payments', 'sequences')
         for headers, key, value in output('kcat', '-Ceq', '-b', brokers, '-t', topic, '-f', '%h|%k|%s\n')])


def missing(wanted: Iterable[object], found: Iterable[object]) -> list[object]:
    return list(set(wanted).difference(found))


def ids(rows: Rows) -> list[str]:
    return [row[0] for row in rows]


def repeated(rows: Rows) -> list[object]:
    return [name for name, count in Counter(ids(rows)).items() if count > 1]


def paid(books: Books) -> Rows:
    return [(order, reference) for order, _, reference in books.payments if reference]


def out_of_order(books: Books) -> list[object]:
    """The first deliveries of each key have to count 1, 2, 3, ..."""
    last: Counter[str] = Counter()
    wrong: list[object] = []
    for event, key, number in dict.fromkeys(books.kafka):
        if int(number) != last[key] + 1:
            wrong.append((event, key, f'{number} after {last[key]}'))
        last[key] = int(number)
    return wrong


def swap_two(events: Rows) -> Rows:
    second = next(i for i, event in enumerate(events) if event[2] == '2')
    return [events[second], *events[:second], *events[second + 1:]]


def without(rows: Rows, value: str) -> Rows:
    return [row for row in rows if value not in row]


# Each check, and a change to the books that it has to notice.
CHECKS: dict[str, tuple[Callable[[Books], list[object]], Callable[[Books], dict[str, Rows]]]] = {
    'lost event': (lambda b: missing(b.outbox, b.kafka), lambda b: {'kafka': without(b.kafka, b.outbox[0][0])}),
    'lost commit': (lambda b: missing(ids(b.committed), ids(b.outbox)),
                    lambda b: {'outbox': without(b.outbox, b.committed[0][0])}),
    'incomplete sequence': (lambda b: missing(b.counters, (row[1:] for row in b.kafka)),
                            lambda b: {'kafka': without(b.kafka, b.counters[0][1])}),
    'phantom event': (lambda b: missing(b.kafka, b.outbox), lambda b: {'outbox': b.outbox[1:]}),
    'reordering': (out_of_order, lambda b: {'kafka': swap_two(b.kafka)}),
    'second charge': (lambda b: repeated(b.charges), lambda b: {'charges': [*b.charges, (b.charges[0][0], 'again')]}),
    'second payment': (lambda b: repeated(b.payments),
                       lambda b: {'payments': [*b.payments, (b.payments[0][0], 'again', '')]}),
    'charge without payment': (lambda b: missing(b.charges, paid(b)),
                               lambda b: {'payments': without(b.payments, b.charges[0][0])}),
    'payment without charge': (lambda b: missing(paid(b), b.charges), lambda b: {'charges': b.charges[1:]}),
    'wrong answer': (lambda b: missing(b.answers, b.payments),
                     lambda b: {'answers': [*b.answers, (*b.answers[0][:2], 'another')]}),
    'lost effect': (lambda b: missing(ids(b.charges), ids(b.seats)), lambda b: {'seats': b.seats[1:]}),
    'second effect': (lambda b: repeated(b.seats), lambda b: {'seats': [*b.seats, b.seats[0]]}),
    'effect without charge': (lambda b: missing(ids(b.seats), ids(b.charges)),
                              lambda b: {'seats': [*b.seats, ('unpaid',)]}),
}


def failures(books: Books) -> Iterator[str]:
    if empty := [name for name, rows in books._asdict().items() if not rows]:
        yield f'nothing to check in {empty}'
        return
    for name, (check, plant) in CHECKS.items():
        if found := check(books):
            yield f'{name}: {len(found)}, such as {found[:3]}'
        elif not check(books._replace(**plant(books))):
            yield f'{name}: the check missed a planted fault'
