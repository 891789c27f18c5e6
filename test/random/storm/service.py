"""The payment service."""

import logging
import threading

import psycopg
from app import serve
from payments import CALLS

# Without a limit, commits that wait for the standby use up the connections that Patroni needs to bring it back.
slots = threading.Semaphore(6)


def handle(order: str, bank: str) -> tuple[int, str]:
    if not slots.acquire(timeout=2):
        return 503, ''
    try:
        response = CALLS[bank].run('customer', order, b'{}', {'bank': bank})
    except psycopg.OperationalError as error:
        logging.warning('%s: %r', order, error)
        return 503, ''
    finally:
        slots.release()
    return response.status, response.body.decode()


serve(handle)
