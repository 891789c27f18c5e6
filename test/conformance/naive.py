"""The service without a package, as one writes it on a first try.  It must fail every trap of cases.toml."""

import json
import os
import threading
import time
import urllib.request
import uuid
from contextlib import contextmanager, suppress
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb

pool = threading.Semaphore(int(os.environ['POOL_SIZE']))


@contextmanager
def transaction(request):
    """It joins an outer transaction, which then rolls back."""
    with pool, psycopg.connect(row_factory=namedtuple_row) as db:
        with db.transaction(force_rollback=bool(request.get('outer'))):
            yield db


def consult(name, **facts):
    with urllib.request.urlopen(f'{os.environ["RUNNER_URL"]}/{name}', json.dumps(facts).encode()) as reply:
        action = json.load(reply)
    match action.get('do'):
        case 'throw':
            raise RuntimeError('scripted')
        case 'rollback':
            raise psycopg.Rollback
        case 'exit':
            os._exit(1)
    return action


def callback(name, db, ref, key=None):
    db.execute('INSERT INTO effect VALUES (%s, %s, %s)', [uuid.uuid4(), name, str(ref)])
    if name in ('work', 'settle', 'effect'):
        db.execute("SELECT outbox_emit('t', 'k', 'done', '{}')")
    action = consult(name, ref=str(ref), key=key)
    match action.get('do'):
        case 'sql':
            db.execute(action['sql'])
        case 'start_over':
            db.execute('ROLLBACK')
        case 'hide':
            with suppress(psycopg.Error):
                db.execute(action['sql'])
        case 'write_invalid':
            db.execute("INSERT INTO effect VALUES (%s, %s, 'invalid')", [uuid.uuid4(), name])
    if action.get('then') == 'throw':
        raise RuntimeError('scripted')
    return action


def complete(db, request, claim, status):
    return db.execute('SELECT * FROM idem_complete(%s, %s, %s, %s, %s)', [
        request['principal'], request['key'], claim.attempt, status, Jsonb({'ref': str(claim.resource_id)})]).fetchone()


def once(request):
    answer = 201, [], b'{"ref": ""}'
    with transaction(request) as db:
        claim = db.execute('SELECT * FROM idem_try_insert(%s, %s, idem_hash(%s))',
                           [request['principal'], request['key'], request['body']]).fetchone()
        if not claim.run:
            return claim.status, claim.headers, claim.body
        action = callback('work', db, claim.resource_id, request['key'])
        answer = complete(db, request, claim, action.get('status', 201))
    return answer


def call(request):
    deadline = time.monotonic() + request['timeout']
    with transaction(request) as db:
        claim = db.execute(
            "SELECT * FROM idem_try_insert(%s, %s, idem_hash(%s), 'payment', call_timeout => %s, dedup_window => %s)",
            [request['principal'], request['key'], request['body'], timedelta(seconds=request['timeout']),
             timedelta(seconds=request['dedup_window'])]).fetchone()
        if not claim.run:
            return claim.status, claim.headers, claim.body
        if claim.outcome == 'STARTED':
            callback('prepare', db, claim.resource_id)
    return charge(request, claim) if time.monotonic() < deadline else (503, [], b'')


def charge(request, claim):
    try:
        with pool:      # as with a session that lasts as long as the request
            result = consult('send', ref=str(claim.resource_id), call_key=str(claim.resource_id),
                             principal=request['principal'], key=request['key'], seconds=1)['result']
    except RuntimeError:
        return 503, [], b''
    with transaction(request) as db:
        answer = complete(db, request, claim, 201 if result == 'approved' else 402)
        callback('settle', db, claim.resource_id)
    return answer


def recover(request):
    with transaction(request) as db:
        claims = db.execute("SELECT * FROM idem_claim_stale('payment', 100)").fetchall()
        for claim in claims:
            if not claim.run:
                callback('unknown', db, claim.resource_id)
    for claim in claims:
        if claim.run:
            charge({'principal': claim.principal_id, 'key': claim.idempotency_key}, claim)
    return 200, [], b''


def message(request):
    """Any error counts, and a connection is tried for ever."""
    event_id = request['event_id'] and request['event_id'].encode()
    while True:
        try:
            with transaction(request) as db:
                if db.execute("SELECT inbox_apply('wallet', %s::bytea)", [event_id]).fetchone()[0]:
                    callback('effect', db, request['value'])
            return 200, [], b''
        except Exception as error:
            with suppress(psycopg.OperationalError), transaction({}) as db:
                if db.execute("SELECT dead FROM inbox_fail('wallet', 't', 0, 7, %s, %s, max_attempts => %s)",
                              [repr(error), event_id, request['max_attempts']]).fetchone().dead:
                    return 200, [], b''


def requeued(request):
    with transaction(request) as db:
        letter = db.execute("SELECT * FROM inbox_take('wallet')").fetchone()
    if letter:
        message(request | {'event_id': letter.event_id.decode(), 'value': letter.value})
    return 200, [], b''


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        try:
            status, headers, body = globals()[self.path[1:]](request)
        except psycopg.OperationalError:
            status, headers, body = 503, [], b''
        except psycopg.DataError:
            status, headers, body = 400, [], b''
        except Exception:
            status, headers, body = 500, [], b''
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(('127.0.0.1', int(os.environ['PORT'])), Handler).serve_forever()
