"""The programs of each framework's example, and what to try with it."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from parts import EXAMPLES

PAYMENT = '{"offering_id": "sql-101", "amount_cents": 4990, "currency": "EUR", "payment_method_token": "tok_1"}'
PAYMENT_TOPICS = ['payments.payment-authorized', 'payments.payment-declined']
ORDER = '{"item": "tea", "price": 4.90}'
PARCELS = 'SELECT * FROM orders JOIN parcel USING (order_id)'

Commands = dict[str, list[str | Path]]


@dataclass(frozen=True)
class Addresses:
    postgres: int
    service: int
    bank: int
    brokers: str


@dataclass(frozen=True)
class Example:
    programs: Callable[[Addresses], Commands]
    topics: list[str]
    password: str                   # of all its roles
    relay: tuple[str, str]          # role and database
    consumer: tuple[str, str]
    path: str                       # of the request
    body: str
    result: str                     # a query for what the consumer has done


def bank(at: Addresses) -> list[str | Path]:
    return [sys.executable, EXAMPLES / 'acquirer', '--port', str(at.bank)]


def django(at: Addresses) -> Commands:
    def manage(role: str, *arguments: str) -> list[str | Path]:
        return ['env', f'PGUSER={role}', f'BANK_URL=http://127.0.0.1:{at.bank}',
                EXAMPLES / 'django/venv/bin/python', EXAMPLES / 'django/manage.py', *arguments]

    return {'bank': bank(at),
            'service': manage('courses_payments', 'runserver', '--noreload', f'127.0.0.1:{at.service}'),
            'work': manage('courses_payments', 'work'),
            'consumer': manage('courses_enrollment', 'enroll', at.brokers)}


def fastapi(at: Addresses) -> Commands:
    folder = EXAMPLES / 'fastapi'
    python: list[str | Path] = ['env', 'PGUSER=shop_app', 'PGDATABASE=shop', folder / 'venv/bin/python']
    return {'service': [*python, '-m', 'uvicorn', 'service:app', '--app-dir', folder,
                        '--host', '127.0.0.1', '--port', str(at.service)],
            'consumer': [*python, folder / 'consumer.py', at.brokers]}


def express(at: Addresses) -> Commands:
    folder = EXAMPLES / 'express'
    node = ['env', 'PGUSER=shop_app', 'PGDATABASE=shop', f'PORT={at.service}',
            f'BANK_URL=http://127.0.0.1:{at.bank}', 'node']
    return {'bank': bank(at),
            'service': [*node, folder / 'service.js'],
            'consumer': [*node, folder / 'consumer.js', at.brokers],
            'wallet': [*node, folder / 'wallet.js', at.brokers]}


def spring(at: Addresses) -> Commands:
    def profile(name: str) -> list[str | Path]:
        return ['java', '-XX:TieredStopAtLevel=1', '-Djava.io.tmpdir=.', '-jar', EXAMPLES / 'spring/target/shop-1.jar',
                f'--spring.profiles.active={name}', f'--server.port={at.service}', f'--bank.url=http://127.0.0.1:{at.bank}',
                f'--spring.datasource.url=jdbc:postgresql://127.0.0.1:{at.postgres}/school_{name}',
                f'--spring.kafka.bootstrap-servers={at.brokers}']

    return {'bank': bank(at), 'service': profile('payments'), 'consumer': profile('enrollment')}


FRAMEWORKS = {
    'django': Example(
        django, PAYMENT_TOPICS, password='courses',
        relay=('courses_relay', 'courses_payments'), consumer=('courses_enrollment', 'courses_enrollment'),
        path='/payments', body=PAYMENT, result='TABLE courses_seat'),
    'fastapi': Example(
        fastapi, ['shop.orders'], password='shop',
        relay=('shop_relay', 'shop'), consumer=('shop_app', 'shop'),
        path='/orders', body=ORDER, result=PARCELS),
    'express': Example(
        express, ['shop.orders', 'shop.payments'], password='shop',
        relay=('shop_relay', 'shop'), consumer=('shop_app', 'shop'),
        path='/orders', body=ORDER, result=PARCELS),
    'spring': Example(
        spring, PAYMENT_TOPICS, password='school',
        relay=('school_relay', 'school_payments'), consumer=('school_enrollment', 'school_enrollment'),
        path='/payments', body=PAYMENT, result='TABLE seat'),
}
