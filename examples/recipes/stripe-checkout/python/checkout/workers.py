"""All that runs in the background."""

import logging
import threading
from concurrent.futures import ThreadPoolExecutor

import stripe

from .events import close_abandoned
from .payments import ask, pay, renewal
from .refunds import ask_refund, refund
from .stripe_api import describe

SWEEP_SECONDS = 300

log = logging.getLogger(__name__)


def work(stop: threading.Event | None = None) -> None:
    """Runs the workers and the sweep until SIGTERM, Ctrl-C or `stop`.  If one worker fails, all stop, and it raises."""
    stop = stop or threading.Event()
    threading.Thread(target=sweep, args=[stop], daemon=True).start()  # it is safe to cut off at any point
    with ThreadPoolExecutor() as threads:
        others = [
            threads.submit(renewal.work, concurrency=4, ask=ask, stop=stop),
            threads.submit(refund.work, concurrency=4, ask=ask_refund, stop=stop),
        ]
        for other in others:
            other.add_done_callback(lambda _: stop.set())
        try:
            pay.work(concurrency=8, ask=ask, stop=stop)  # in the main thread, it handles SIGTERM for all three
        finally:
            stop.set()
    for other in others:
        other.result()


def sweep(stop: threading.Event) -> None:
    while not stop.is_set():
        try:
            close_abandoned()
        except stripe.StripeError as error:
            log.error('the sweep has failed: %s', describe(error))
        except Exception:
            log.exception('the sweep has failed')
        stop.wait(SWEEP_SECONDS)
