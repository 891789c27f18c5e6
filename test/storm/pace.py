"""The only place in the fault test that lets time pass."""

import time
from collections.abc import Callable
from typing import Any


def pause(seconds: float) -> None:
    """For the length of a fault or the rate of a workload.  No assertion depends on it."""
    time.sleep(seconds)


def wait_until(what: str, probe: Callable[[], Any], *expected: type[Exception]) -> Any:
    """Returns the probe's first true result.  The expected exceptions mean "not yet"."""
    deadline = time.monotonic() + 180
    while True:
        try:
            if seen := probe():
                return seen
        except expected as error:
            seen = error
        if time.monotonic() > deadline:
            raise TimeoutError(f'waited in vain until {what}; last seen: {seen!r}')
        pause(0.4)
