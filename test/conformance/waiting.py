"""Waiting, and giving up."""

import time

PATIENCE = 60       # seconds; only a failure waits that long


class Failure(Exception):
    """The case has failed."""


def wait_until(what, condition, seconds=PATIENCE):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise Failure(f'gave up waiting until {what}')
        pause(0.01)
    return result


def pause(seconds):
    """For a fault that has to last."""
    time.sleep(seconds)
