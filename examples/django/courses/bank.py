"""The client of examples/acquirer.  Nothing that it sends depends on resource_id, which a lost claim changes."""

import json
from typing import NamedTuple
from urllib.request import Request, urlopen

from django.conf import settings
from idem import Attempt

STATES = {'approved': 'AUTHORIZED', 'declined': 'DECLINED'}


class Verdict(NamedTuple):
    state: str
    reference: str


def capture(attempt: Attempt, seconds: float) -> Verdict | None:
    body = {name: attempt.context[name] for name in ('amount_cents', 'currency', 'payment_method_token')}
    headers = {'Idempotency-Key': attempt.call_key, 'Content-Type': 'application/json'}
    return fetch(Request(f'{settings.BANK_URL}/captures', json.dumps(body).encode(), headers), seconds)


def status(attempt: Attempt) -> Verdict | None:
    return fetch(Request(f'{settings.BANK_URL}/captures/{attempt.call_key}'), 10)


def fetch(request: Request, seconds: float) -> Verdict | None:
    with urlopen(request, timeout=seconds) as response:
        answer = json.load(response)
    # "unknown key" is not a decline: the bank may have charged and forgotten the key.
    return Verdict(STATES[answer['status']], answer['acquirer_ref']) if answer['status'] in STATES else None
