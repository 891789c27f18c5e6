"""The only place in the fault tests that lets time pass."""

import time
from collections.abc import Callable
from typing import Any

# The same as pause, for a workload in SQL.
CREATE_PAUSE = "CREATE PROCEDURE pause(seconds float) LANGUAGE sql AS 'SELECT pg_sleep(seconds)'"


def pause(seconds: float) -> None:
    """For the length of a fault or the rate of a workload.  No assertion depends on it."""
    time.sleep(seconds)


def wait_until(what: str, probe: Callable[[], Any], *expected: type[Exception], seconds: float = 180) -> Any:
    """Returns the probe's first true result.  The expected exceptions mean "not yet"."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if seen := probe():
                return seen
        except expected as error:
            seen = error
        if time.monotonic() > deadline:
            raise TimeoutError(f'waited in vain until {what}; last seen: {seen!r}')
        pause(0.4)
