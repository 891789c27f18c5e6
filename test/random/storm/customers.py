"""Customers who send each order twice at once, retry, sometimes give up, and write down every final answer."""

import json
import random
import uuid

from app import BANKS, journal, post, spawn
from pace import pause


def pay(order: str, bank: str, tries: int) -> None:
    for _ in range(tries):
        status, body = post('service', {'order': order, 'bank': bank}, 3) or (None, '')
        if status in (201, 402):
            journal(order, *json.loads(body))
            return
        pause(0.5)


def shop(bank: str) -> None:
    while True:
        order = uuid.uuid4().hex
        spawn(pay, order, bank, 2)
        pay(order, bank, random.choice((1, 3, 60)))
        pause(0.05)


for name in BANKS * 6:
    spawn(shop, name)
while True:
    pause(60)   # no thread can start once this one has ended
