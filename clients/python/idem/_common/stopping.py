"""How the loops of a process, consume and work, stop together at SIGTERM or when their task is cancelled."""

import asyncio
import signal
import sys
import threading
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._common.sigterm import sigterm_handler, warn_sigterm_is_taken

POLL_SECONDS = 0.1


class RunningLoop:
    """A loop that ends when stop is set, which takes it at most stop_seconds."""

    def __init__(self, stop: threading.Event, stop_seconds: float) -> None:
        self.stop = stop
        self.stop_seconds = stop_seconds
        self.in_main_thread = in_main_thread()
        self.is_terminated = False

    def begin_stop(self) -> None:
        self.stop.set()


running: set[RunningLoop] = set()
main_thread_is_overdue = threading.Event()
replaced_handler: Any = signal.SIG_DFL  # or a tracer's, which gets SIGTERM back after the last loop


def run_until_stopped(loop: RunningLoop, flow: Coroutine[Any, Any, None], has_own_stop: bool) -> None:
    with stopped_by_sigterm(loop):
        if loop.in_main_thread and not has_own_stop and sigterm_handler() is not on_sigterm:
            warn_sigterm_is_taken()
        run_blocking(flow)
    # A thread that has passed an event expects a return when that is set.
    if loop.is_terminated and (loop.in_main_thread or not has_own_stop):
        run_blocking(wait_for_others(BLOCKING))
        sys.exit()


async def run_until_cancelled(loop: RunningLoop, task: asyncio.Task[None]) -> None:
    with stopped_by_sigterm(loop):
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            loop.begin_stop()
            await task
            raise
    if loop.is_terminated:
        await wait_for_others(ASYNCIO)
        ignore_system_exit(task.get_loop())
        sys.exit()


@contextmanager
def stopped_by_sigterm(loop: RunningLoop) -> Iterator[None]:
    """Handles SIGTERM for as long as the main thread runs a loop, unless the program has a handler of its own."""
    global replaced_handler
    running.add(loop)
    if loop.in_main_thread and sigterm_handler() == signal.SIG_DFL:
        replaced_handler = signal.signal(signal.SIGTERM, on_sigterm)
    try:
        yield
    except SystemExit, asyncio.CancelledError:
        if not loop.is_terminated:
            raise
    finally:
        running.remove(loop)
        is_last = loop.in_main_thread and not any(other.in_main_thread for other in running.copy())
        if is_last and sigterm_handler() is on_sigterm:
            signal.signal(signal.SIGTERM, replaced_handler)


def on_sigterm(*_: object) -> None:
    if main_thread_is_overdue.is_set():
        main_thread_is_overdue.clear()
        sys.exit()
    for loop in running.copy():
        if not loop.is_terminated:
            loop.is_terminated = True
            loop.begin_stop()


def interrupt_main_thread() -> None:
    """Only a signal ends whatever system call it is in."""
    main_thread_is_overdue.set()
    main_thread = threading.main_thread().ident
    assert main_thread
    signal.pthread_kill(main_thread, signal.SIGTERM)


async def wait_for_others(runtime: Runtime) -> None:
    """The end of the program would cut them short."""
    start = time.monotonic()
    while any(time.monotonic() < start + other.stop_seconds for other in running.copy()):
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
