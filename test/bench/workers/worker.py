"""Usage: worker.py CONCURRENCY PORT OPERATION...  Makes due calls at provider.py.

Only payments have a window, and only webhooks have independent_failures.
"""

import os
import sys
import threading
from contextlib import closing
from datetime import timedelta
from functools import partial
from http.client import HTTPConnection

import idem
from psycopg_pool import ConnectionPool

CONNECTIONS = 10


def options(operation):
    return {'namespace': 'workers', 'timeout': timedelta(seconds=5), 'backoff': timedelta(milliseconds=200),
            'dedup_window': timedelta(hours=1 if operation == 'payment' else 0),
            'independent_failures': operation == 'webhook'}


def path(operation, attempt):
    return f'/{operation}/{attempt.key}/{attempt.call_key}/{os.getpid()}'


def result_of(status):
    if status == 429:
        raise idem.NotSent
    return status == 200 or None


def send(port, operation, attempt, seconds):
    with closing(HTTPConnection('127.0.0.1', port, timeout=seconds)) as provider:
        try:
            provider.request('POST', path(operation, attempt))
        except ConnectionRefusedError as error:
            raise idem.NotSent from error
        return result_of(provider.getresponse().status)


def main(concurrency, port, operations):
    def work(operation):
        call = idem.Call(idem.Database(pool.connection), operation, send=partial(send, port, operation),
                         **options(operation))
        call.work(concurrency=concurrency)

    with ConnectionPool(min_size=CONNECTIONS, open=False) as pool:
        for operation in operations[1:]:
            threading.Thread(target=work, args=[operation]).start()
        work(operations[0])


if __name__ == '__main__':
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
