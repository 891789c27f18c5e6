"""Places an order, once, whatever becomes of requests and answers.

Usage: client.py URL KEY BODY
"""

import logging
import random
import sys
import time
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime

import httpx


def send(url, key, body, patience=300):
    """Sends a request until its outcome is known.

    Make the key with the order, and store it with that before you call this.  Then a program
    that was started anew asks for the same order, and not for another one.
    """
    headers = {'Authorization': 'Bearer token-of-asha', 'Idempotency-Key': key,
               'Content-Type': 'application/json'}
    deadline, pause = time.monotonic() + patience, 0.5
    while True:
        wait = random.uniform(pause / 2, pause)         # so that not all clients come at once
        try:
            answer = httpx.post(url, content=body, headers=headers, timeout=5)
        except httpx.TransportError as error:           # the order may have been placed or not
            logging.warning('no answer: %r', error)
        else:
            if not is_open(answer):
                return answer
            logging.warning('status %s', answer.status_code)
            wait = max(wait, seconds(answer.headers.get('Retry-After', '0')))
        if time.monotonic() + wait > deadline:
            raise TimeoutError(f'the outcome of {key} is not known yet: ask again with this key')
        time.sleep(wait)
        pause = min(2 * pause, 60)


def is_open(answer):
    """Whether the same request has to be sent again.  A 409 for a key that was reused is final."""
    return answer.status_code == 429 or answer.status_code >= 500 or (
        answer.status_code == 202 and 'operation_uncertain' in answer.text) or (
        answer.status_code == 409 and 'operation_in_progress' in answer.text)


def seconds(retry_after):
    """The header has seconds or a date."""
    if retry_after.isdecimal():
        return int(retry_after)
    return (parsedate_to_datetime(retry_after) - datetime.now(timezone.utc)).total_seconds()


if __name__ == '__main__':
    answer = send(*sys.argv[1:])
    print(answer.status_code, answer.text)
