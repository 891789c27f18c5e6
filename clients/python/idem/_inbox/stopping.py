"""How consumers stop: the open step may finish, with its commit hooks, and then each one leaves its group."""

import asyncio
import logging
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._inbox.consumer import CLOSE_SECONDS, POLL_SECONDS, Client, ConsumerLoop

log = logging.getLogger('idem')

GRACE_SECONDS = 5       # for the open step
HOOK_SECONDS = 15       # more for its commit hooks, which no redelivery would run


class RunningConsumer:
    def __init__(self, loop: ConsumerLoop, stop: threading.Event, interrupt: Callable[[], object]) -> None:
        self.loop = loop
        self.stop = stop
        self.interrupt = interrupt
        self.in_main_thread = in_main_thread()
        self.is_terminated = False

    def begin_stop(self) -> None:
        self.stop.set()
        timer = threading.Timer(GRACE_SECONDS, self.end_grace)
        timer.daemon = True
        timer.start()

    def end_grace(self) -> None:
        deadline = time.monotonic() + HOOK_SECONDS
        while self.loop.steps.transactions.is_any_committing() and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        time.sleep(POLL_SECONDS)    # for the loop to end after the last hook
        if self.loop.steps.transactions.is_any_committing():
            log.error('%s is stopping during a commit: the hooks that have not run are lost', self.loop.steps.consumer)
        if self.loop.is_working:
            log.warning('%s has not finished its step within %d seconds of the stop; interrupting it',
                        self.loop.steps.consumer, GRACE_SECONDS)
            self.interrupt()


running: set[RunningConsumer] = set()
main_thread_is_overdue = threading.Event()


def run_until_stopped(loop: ConsumerLoop, client: Client, own_stop: threading.Event | None) -> None:
    stop = own_stop or threading.Event()
    # Python can't interrupt another thread, but closing its connection ends a wait for the database.
    consumer = RunningConsumer(loop, stop, interrupt_main_thread if in_main_thread() else loop.steps.transactions.abort)
    with stopped_by_sigterm(consumer):
        run_blocking(loop.run(client, stop))
    # A thread that has passed an event expects a return when that is set.
    if consumer.is_terminated and (consumer.in_main_thread or own_stop is None):
        run_blocking(wait_for_others(BLOCKING))
        sys.exit()


async def run_until_cancelled(loop: ConsumerLoop, client: Client) -> None:
    stop = threading.Event()
    task = asyncio.create_task(loop.run(client, stop))
    consumer = RunningConsumer(loop, stop, lambda: task.get_loop().call_soon_threadsafe(task.cancel))
    with stopped_by_sigterm(consumer):
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            consumer.begin_stop()
            await task
            raise
    if consumer.is_terminated:
        await wait_for_others(ASYNCIO)
        ignore_system_exit(task.get_loop())
        sys.exit()


@contextmanager
def stopped_by_sigterm(consumer: RunningConsumer) -> Iterator[None]:
    """Handles SIGTERM for as long as the main thread consumes, unless the program has a handler of its own."""
    running.add(consumer)
    if consumer.in_main_thread and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, on_sigterm)
    try:
        yield
    except (SystemExit, asyncio.CancelledError):
        if not consumer.is_terminated:
            raise
    finally:
        running.remove(consumer)
        is_last = consumer.in_main_thread and not any(other.in_main_thread for other in running.copy())
        if is_last and signal.getsignal(signal.SIGTERM) is on_sigterm:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def on_sigterm(*_: object) -> None:
    if main_thread_is_overdue.is_set():
        main_thread_is_overdue.clear()
        sys.exit()
    for consumer in running.copy():
        if not consumer.is_terminated:
            consumer.is_terminated = True
            consumer.begin_stop()


def interrupt_main_thread() -> None:
    """Only a signal ends whatever system call it is in."""
    main_thread_is_overdue.set()
    main_thread = threading.main_thread().ident
    assert main_thread
    signal.pthread_kill(main_thread, signal.SIGTERM)


async def wait_for_others(runtime: Runtime) -> None:
    """The end of the program would cut them short."""
    deadline = time.monotonic() + GRACE_SECONDS + HOOK_SECONDS + 2 * CLOSE_SECONDS
    while running and time.monotonic() < deadline:
        await runtime.sleep(POLL_SECONDS)


def ignore_system_exit(event_loop: asyncio.AbstractEventLoop) -> None:
    """asyncio would log a traceback for each task that SystemExit passes through, as in gather or a TaskGroup."""
    report = event_loop.get_exception_handler() or type(event_loop).default_exception_handler

    def report_others(event_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if not isinstance(context.get('exception'), SystemExit):
            report(event_loop, context)

    event_loop.set_exception_handler(report_others)


def in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
