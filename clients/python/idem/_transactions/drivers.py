"""What SQL can't tell or do, for a connection of psycopg or asyncpg."""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from psycopg.pq import TransactionStatus

from idem._common.faults import Unavailable, source_function_of
from idem._common.redaction import safe_to_log

STANDBY_WAIT = 'SyncRepWaitForLSN'  # the server's function that warns; its text depends on the locale


def is_asyncpg(driver: Any) -> bool:
    return hasattr(driver, 'add_log_listener')


def is_closed(driver: Any) -> bool:
    return bool(driver.is_closed() if is_asyncpg(driver) else driver.closed)


def backend_pid(driver: Any) -> int:
    return int(driver.get_server_pid() if is_asyncpg(driver) else driver.info.backend_pid)


def is_idle(driver: Any) -> bool:
    """Whether the session is outside a transaction."""
    if is_asyncpg(driver):
        return not driver.is_in_transaction()
    return bool(driver.info.transaction_status == TransactionStatus.IDLE)


def abort(driver: Any) -> None:
    """Makes a wait for the server fail, without a word to the server."""
    if is_closed(driver):
        return
    if is_asyncpg(driver):
        driver.terminate()
        return
    with socket.socket(fileno=os.dup(driver.fileno())) as duplicate, suppress(OSError):  # reset meanwhile
        duplicate.shutdown(socket.SHUT_RDWR)


@contextmanager
def replicated(driver: Any) -> Iterator[None]:
    """Raises after a COMMIT whose wait for the standby was cancelled, which the server reports by a mere warning."""
    sources: list[str] = []
    with notices(driver, sources.append):
        yield
    if STANDBY_WAIT in sources:
        raise safe_to_log(Unavailable('the standby may lack this commit: try again'))


@contextmanager
def notices(driver: Any, note: Callable[[Any], None]) -> Iterator[None]:
    """Passes the source function of each notice to note."""
    if is_asyncpg(driver):
        add, remove = driver.add_log_listener, driver.remove_log_listener
    else:
        add, remove = driver.add_notice_handler, driver.remove_notice_handler

    def listener(*arguments: Any) -> None:
        note(source_function_of(arguments[-1]))

    add(listener)
    try:
        yield
    finally:
        remove(listener)
