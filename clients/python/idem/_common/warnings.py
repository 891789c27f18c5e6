"""Warnings that are logged once in the life of a process."""

import logging
from functools import cache

log = logging.getLogger('idem')


@cache
def warn_once(advice: str) -> None:
    log.warning('%s', advice)


def warn_guard_is_off(guard: str, part: str) -> None:
    """For a private part of a library, which any of its releases may take away.  clients/README.md lists them."""
    warn_once(f'{guard} is off, because idem does not find {part} in this version: look for a newer pg-idem')
