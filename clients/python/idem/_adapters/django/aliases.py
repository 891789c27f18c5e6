"""Django's other databases, such as a read replica, beside the one of idem's transaction."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import Error, connections
from psycopg.sql import Composable

from idem._adapters.django.wrappers import wrapping_statements
from idem._common.faults import Misuse
from idem._transactions.guard import Guard
from idem._transactions.transaction import enclosing

BLANKS_AND_COMMENTS = r'(?>(?:\s|--[^\r\n]*|/\*.*?\*/)*)'  # atomic, so that no match is tried inside them
WRITE = re.compile(
    BLANKS_AND_COMMENTS + r'(WITH\b.*?[()]\s*)?(INSERT|UPDATE|DELETE|MERGE)\s', re.IGNORECASE | re.DOTALL
)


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
def other_writes_refused(own_alias: str, guard: Guard) -> Iterator[None]:
    with ExitStack() as stack:
        for alias in connections:
            if alias != own_alias:
                with suppress(ImproperlyConfigured):  # this process lacks the driver, so it can't write there
                    stack.enter_context(wrapping_statements(connections[alias], partial(refuse_write, guard)))
        yield


def refuse_write(
    guard: Guard, execute: Callable[..., object], statement: object, values: object, many: bool, context: Any
) -> object:
    wrapper = context['connection']
    if is_in_callback(guard) and WRITE.match(text_of(statement, wrapper)):
        require_durable(guard, wrapper)
    return execute(statement, values, many, context)


def text_of(statement: object, wrapper: Any) -> str:
    if isinstance(statement, Composable):
        return statement.as_string(wrapper.connection)
    return statement.decode(errors='replace') if isinstance(statement, bytes) else str(statement)


def require_durable(guard: Guard, wrapper: Any) -> None:
    """With a durable block, the program has asked for a commit of its own."""
    if not any(block.durable for block in wrapper.atomic_blocks):
        guard.refuse(
            Misuse(
                f'a callback writes through the alias "{wrapper.alias}", outside idem\'s transaction, so a retry would '
                f'repeat that write: give idem using="{wrapper.alias}", or if the write may be repeated, put it into '
                f'atomic(using="{wrapper.alias}", durable=True)'
            )
        )


def is_in_callback(guard: Guard) -> bool:
    """Not in that of a nested request, which has a guard of its own."""
    transaction = enclosing.get()
    return transaction is not None and transaction.guard is guard
