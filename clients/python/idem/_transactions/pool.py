"""Refuses a callback that takes a second connection from its pool, and so would work beside its transaction."""

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any

from idem._common.faults import Misuse
from idem._common.warnings import warn_guard_is_off
from idem._transactions.guard import Phase
from idem._transactions.transaction import enclosing

type Flow[**Arguments, Value] = Callable[Arguments, Coroutine[Any, Any, Value]]

SECOND_CONNECTION = (
    "a callback took a second connection, outside idem's transaction, so a retry would repeat what it writes there: "
    'use the db that the callback is given. For a deliberate second transaction, use another pool or engine'
)


def refuse_second_connection(source: object) -> None:
    """source is the pool or the function that is about to give a connection."""
    transaction = enclosing.get()
    if source is None or transaction is None or transaction.guard.phase is not Phase.IN_CALLBACK:
        return
    if (transaction.is_always_strict or transaction.borrowed.strict) and source in transaction.borrowed.sources:
        transaction.guard.refuse(Misuse(SECOND_CONNECTION))


class WatchedMethod:
    """Replaces the method by which a pool lends, since its events come only after a wait that may never end."""

    def __init__(self, pool: Any, method: str) -> None:
        self.pool = pool
        self.lend = getattr(pool, method)

    def __call__(self, *arguments: object, **options: object) -> Any:
        refuse_second_connection(self.pool)
        return self.lend(*arguments, **options)


def watch(pool: Any, method: str) -> None:
    if not isinstance(getattr(pool, method), WatchedMethod):
        getattr(pool, '__dict__', {})[method] = WatchedMethod(pool, method)
    if not isinstance(getattr(pool, method), WatchedMethod):
        warn_guard_is_off("the check for a callback's second connection", f'a way to replace Pool.{method}')


@contextmanager
def own_request() -> Iterator[None]:
    """Around the package's own request for a connection, which may be nested in a callback."""
    with enclosing.set(None):
        yield


def nestable[**Arguments, Value](flow: Flow[Arguments, Value]) -> Flow[Arguments, Value]:
    """For what a callback may start.  Its send, respond, ask and commit hooks are no part of that callback."""

    @wraps(flow)
    async def on_its_own(*arguments: Arguments.args, **options: Arguments.kwargs) -> Value:
        with own_request():
            return await flow(*arguments, **options)

    return on_its_own
