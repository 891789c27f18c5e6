"""Django's other databases, such as a read replica, beside the one of idem's transaction."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import Error, connections

from idem._adapters.django.wrappers import wrapping_statements
from idem._common.warnings import warn_once

WRITE = re.compile(r'\s*(INSERT|UPDATE|DELETE|MERGE)\b', re.IGNORECASE)


def renew_others(own_alias: str) -> None:
    """Has Django replace broken connections.  One that works is kept at any age, since it may have session settings."""
    for wrapper in others_outside_atomic(own_alias):
        if not wrapper.autocommit:  # or its transaction, with its snapshot and locks, would never end
            wrapper.close_if_unusable_or_obsolete()
        elif is_broken(wrapper):
            wrapper.close()
        wrapper.errors_occurred = False
        # With CONN_HEALTH_CHECKS, its next use then checks it.
        wrapper.health_check_done = False


def close_broken_others(own_alias: str) -> None:
    """Unlike renew_others, it ends no transaction, not even a lost one, whose owner must find that its commit fails."""
    for wrapper in others_outside_atomic(own_alias):
        if wrapper.autocommit and is_broken(wrapper):
            with suppress(Error):  # Django forgets the connection anyway
                wrapper.close()


def others_outside_atomic(own_alias: str) -> Iterator[Any]:
    for wrapper in connections.all(initialized_only=True):
        if wrapper.alias != own_alias and wrapper.connection is not None and not wrapper.in_atomic_block:
            yield wrapper


def is_broken(wrapper: Any) -> bool:
    return bool(wrapper.errors_occurred) and not wrapper.is_usable()


@contextmanager
def other_writes_logged(own_alias: str) -> Iterator[None]:
    with ExitStack() as stack:
        for alias in connections:
            if alias != own_alias:
                with suppress(ImproperlyConfigured):  # this process lacks the driver, so it can't write there
                    stack.enter_context(wrapping_statements(connections[alias], log_write))
        yield


def log_write(execute: Callable[..., object], statement: object, values: object, many: bool, context: Any) -> object:
    if isinstance(statement, str) and WRITE.match(statement):
        warn_once(
            f'a callback writes through the alias "{context["connection"].alias}", '
            "outside idem's transaction, so a retry repeats that write"
        )
    return execute(statement, values, many, context)
