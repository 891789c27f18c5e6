"""Usage: operations.py psycopg|django|sqlalchemy.  The operations of packages.py, through idem and by hand.

Each line of standard input has a way, an operation, a number of times and a JSON document.  The program runs them
between two marks, on one connection, and prints the seconds that they took.
"""

import atexit
import hashlib
import json
import os
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Any

import idem

STATEMENTS = json.loads(Path(__file__).with_name('statements.json').read_text())


class Psycopg:
    def __init__(self) -> None:
        from psycopg_pool import ConnectionPool

        pool = ConnectionPool(min_size=1, open=True)
        atexit.register(pool.close)
        self.database: Any = idem.Database(pool.connection)
        self.transaction: Callable[[], Any] = pool.connection

    def run(self, db: Any, name: str, *values: str) -> Any:
        cursor = db.execute(STATEMENTS[name].replace('?', '%s'), values)
        return cursor.fetchone() if cursor.description else None


class Django:
    def __init__(self) -> None:
        import django
        from django.conf import settings

        default = {'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE']}
        settings.configure(DATABASES={'default': default})
        django.setup()
        import idem.django

        self.database = idem.django.Database()

    @contextmanager
    def transaction(self) -> Iterator[Any]:
        from django.db import connection, transaction

        with transaction.atomic():
            yield connection

    def run(self, db: Any, name: str, *values: str) -> Any:
        from django.db import connection

        with connection.cursor() as cursor:
            cursor.execute(STATEMENTS[name].replace('?', '%s'), values)
            return cursor.fetchone() if cursor.description else None


class SqlAlchemy:
    def __init__(self) -> None:
        import idem.sqlalchemy
        from sqlalchemy import create_engine
        from sqlalchemy.orm import sessionmaker

        sessions = sessionmaker(create_engine('postgresql+psycopg://'))
        self.database = idem.sqlalchemy.Database(sessions)
        self.transaction = sessions.begin

    @staticmethod
    @cache
    def statement(name: str) -> Any:
        from sqlalchemy import text

        first, *others = STATEMENTS[name].split('?')
        return text(first + ''.join(f':p{number}{part}' for number, part in enumerate(others)))

    def run(self, db: Any, name: str, *values: str) -> Any:
        result = db.execute(self.statement(name), {f'p{number}': value for number, value in enumerate(values)})
        return result.first() if result.returns_rows else None


class Way:
    def __init__(self, stack: Any) -> None:
        self.transaction = stack.transaction
        self.run = stack.run
        self.document: dict[str, Any] = {}
        self.body = b''

    def once(self, key: str) -> None:
        raise NotImplementedError

    def replay(self, key: str) -> None:
        self.once(f'replay-{len(self.body)}')


class ByHand(Way):
    def claim(self, db: Any, key: str) -> str | None:
        digest = hashlib.sha256(self.body).hexdigest()
        if row := self.run(db, 'claim', key, digest):
            self.run(db, 'order', row[0])
            return str(row[0])
        assert self.run(db, 'read', key)[0] == digest
        return None

    def finish(self, db: Any, key: str, order_id: str) -> None:
        self.run(db, 'event', order_id, json.dumps(self.document))
        self.run(db, 'store', json.dumps({'order': order_id}), key)

    def once(self, key: str) -> None:
        with self.transaction() as db:
            if order_id := self.claim(db, key):
                self.finish(db, key, order_id)

    def call(self, key: str) -> None:
        with self.transaction() as db:
            order_id = self.claim(db, key)
        assert order_id
        with self.transaction() as db:
            self.run(db, 'paid', order_id)
            self.finish(db, key, order_id)

    def emit(self, key: str) -> None:
        with self.transaction() as db:
            self.run(db, 'order', key)
            self.run(db, 'event', key, json.dumps(self.document))

    def schedule(self, key: str) -> None:
        with self.transaction() as db:
            self.run(db, 'order', key)
            self.run(db, 'job', key, json.dumps(self.document))

    def message(self, key: str) -> None:
        with self.transaction() as db:
            if self.run(db, 'remember', key):
                self.run(db, 'order', key)


class ThroughIdem(Way):
    def __init__(self, stack: Any) -> None:
        super().__init__(stack)
        self.database = stack.database
        terms: dict[str, Any] = {'namespace': 'bench', 'timeout': timedelta(minutes=5), 'send': lambda *_: True}
        self.reminder = idem.Call(self.database, 'reminder', **terms)
        self.payment = idem.Call(
            self.database,
            'payment',
            **terms,
            dedup_window=timedelta(hours=1),
            prepare=lambda db, attempt: self.run(db, 'order', str(attempt.resource_id)),
            respond=lambda attempt, _: idem.Response.json(201, {'order': attempt.resource_id}),
            settle=self.settle,
            unknown=lambda *_: sys.exit('a call has become UNKNOWN'),
        )
        self.inbox = idem.Inbox('shop', self.database, lambda db, message: self.run(db, 'order', message.key.decode()))

    def place(self, db: Any, order_id: uuid.UUID | str) -> idem.Response:
        self.run(db, 'order', str(order_id))
        idem.emit(db, 'shop.orders', order_id, 'order-placed', self.document)
        return idem.Response.json(201, {'order': order_id})

    def settle(self, db: Any, attempt: idem.Attempt, result: object) -> None:
        self.run(db, 'paid', str(attempt.resource_id))
        idem.emit(db, 'shop.orders', attempt.resource_id, 'order-paid', self.document)

    def once(self, key: str) -> None:
        assert idem.once(self.database, 'order', 42, key, self.body, self.place).status == 201

    def call(self, key: str) -> None:
        assert self.payment.run(42, key, self.body, {'cents': 490}).status == 201

    def emit(self, key: str) -> None:
        with self.transaction() as db:
            self.place(db, key)

    def schedule(self, key: str) -> None:
        with self.transaction() as db:
            self.run(db, 'order', key)
            assert self.reminder.schedule(db, 42, key, context=self.document)

    def message(self, key: str) -> None:
        self.inbox.handle(idem.Message('shop.orders', 0, 0, key.encode(), key.encode(), self.body, []))


def main() -> None:
    stack: Any = {'psycopg': Psycopg, 'django': Django, 'sqlalchemy': SqlAlchemy}[sys.argv[1]]()
    ways = {'idem': ThroughIdem(stack), 'hand': ByHand(stack)}

    def mark() -> None:
        with stack.transaction() as db:
            stack.run(db, 'mark')

    for line in sys.stdin:
        name, operation, times, document = line.split(maxsplit=3)
        way = ways[name]
        way.document, way.body = json.loads(document), document.encode()
        keys = [str(uuid.uuid4()) for _ in range(int(times))]
        mark()
        start = time.perf_counter()
        for key in keys:
            getattr(way, operation)(key)
        seconds = time.perf_counter() - start
        mark()
        print(seconds, flush=True)


if __name__ == '__main__':
    main()
