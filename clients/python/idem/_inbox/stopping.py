"""How consumers stop: the open step may finish, with its commit hooks, and then each one leaves its group."""

import asyncio
import logging
import threading
import time
from collections.abc import Callable

from idem._common import stopping
from idem._inbox.client import CLOSE_SECONDS, Client
from idem._inbox.consumer import POLL_SECONDS, ConsumerLoop

log = logging.getLogger('idem')

GRACE_SECONDS = 5  # for the open step
HOOK_SECONDS = 15  # more for its commit hooks, which no redelivery would run


class RunningConsumer(stopping.RunningLoop):
    def __init__(self, loop: ConsumerLoop, stop: threading.Event, interrupt: Callable[[], object]) -> None:
        super().__init__(stop, GRACE_SECONDS + HOOK_SECONDS + 2 * CLOSE_SECONDS)
        self.loop = loop
        self.interrupt = interrupt

    def begin_stop(self) -> None:
        super().begin_stop()
        timer = threading.Timer(GRACE_SECONDS, self.end_grace)
        timer.daemon = True
        timer.start()

    def end_grace(self) -> None:
        deadline = time.monotonic() + HOOK_SECONDS
        while self.loop.steps.transactions.is_any_committing() and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        time.sleep(POLL_SECONDS)  # for the loop to end after the last hook
        if self.loop.steps.transactions.is_any_committing():
            log.error('%s is stopping during a commit: the hooks that have not run are lost', self.loop.steps.consumer)
        if self.loop.is_working:
            log.warning(
                '%s has not finished its step within %d seconds of the stop; interrupting it',
                self.loop.steps.consumer,
                GRACE_SECONDS,
            )
            self.interrupt()


def run_until_stopped(loop: ConsumerLoop, client: Client, own_stop: threading.Event | None) -> None:
    stop = own_stop or threading.Event()
    # Python can't interrupt another thread, but closing its connection ends a wait for the database.
    interrupt = stopping.interrupt_main_thread if stopping.in_main_thread() else loop.steps.transactions.abort
    stopping.run_until_stopped(RunningConsumer(loop, stop, interrupt), loop.run(client, stop), own_stop is not None)


async def run_until_cancelled(loop: ConsumerLoop, client: Client) -> None:
    stop = threading.Event()
    task = asyncio.create_task(loop.run(client, stop))
    consumer = RunningConsumer(loop, stop, lambda: task.get_loop().call_soon_threadsafe(task.cancel))
    await stopping.run_until_cancelled(consumer, task)
