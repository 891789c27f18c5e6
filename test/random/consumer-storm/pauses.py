"""Reports how long the clients paused.  That depends on the machine, so it fails no run."""

from faults import FAULTS, Recovery
from system import System
from workload import Event


def waits(system: System, client: str, events: dict[int, Event]) -> list[tuple[float, float]]:
    """The periods in which a partition had an event to apply, and applied none."""
    periods = []
    last_effect: dict[int, float] = {}
    for number, applied_at in system.query(
            'SELECT number, extract(epoch FROM applied_at)::float FROM effect WHERE client = %s ORDER BY 2', client):
        event = events[number]
        if event.kind != 'poison':
            periods.append((max(event.stored_at, last_effect.get(event.partition, 0)), applied_at))
            last_effect[event.partition] = applied_at
    return periods


def longest(periods: list[tuple[float, float]], recoveries: list[Recovery]) -> float:
    """Only the part of a period within a recovery counts: what comes later may be due to the next fault."""
    return max((min(end, recovery.end) - max(start, recovery.start) for recovery in recoveries for start, end in periods
                if start < recovery.end and end > recovery.start), default=0)


def report(system: System, events: dict[int, Event], recoveries: list[Recovery]) -> None:
    periods = [waits(system, client, events) for client in system.clients]
    print(f'{"longest pause (s)":18}', *(f'{client:>12}' for client in system.clients))
    for fault in FAULTS:
        if after_fault := [recovery for recovery in recoveries if recovery.fault == fault]:
            print(f'{fault:18}', *(f'{longest(of_client, after_fault):12.0f}' for of_client in periods))
