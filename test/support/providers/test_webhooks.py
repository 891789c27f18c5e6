"""The recipe examples/recipes/send-webhooks, with the package's work and endpoints on loopback."""

import importlib.util
import json
import select
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import circuitbreaker
import psycopg
import pytest
from listings import ROOT
from test_guide import end_lease, sql

RECIPE = ROOT / 'examples/recipes/send-webhooks/webhook_sender.py'
CONCURRENCY = 8
FAILURES_TO_OPEN = 5
HELD_BACK = 'not sent: CircuitBreakerError'
STATUSES = 'SELECT principal_id, response_status, count(*) FROM idem.idempotency GROUP BY 1, 2'
REASONS = 'SELECT DISTINCT principal_id, unknown_reason FROM idem.idempotency'
UNTRIED = "SELECT 1 FROM idem.idempotency WHERE state = 'IN_PROGRESS' AND unknown_at IS NULL"


class Endpoint(BaseHTTPRequestHandler):
    """Its path is "hangs", "trickles", or a status.  That can be "slow-", or "endless-" if its body never ends."""

    def do_POST(self):
        name = self.path.removeprefix('/')
        event = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        self.server.received.append((name, self.headers['Webhook-Id'], event))
        if name in self.server.repaired:
            self.answer(200)
        elif name == 'hangs':
            self.rfile.read()       # until the sender hangs up
        elif name == 'trickles':
            self.wfile.write(b'HTTP/1.1 200 OK\r\nServer: ')
            while not self.hangs_up_within(0.5):
                self.wfile.write(b'x')
        else:
            manner, _, status = name.rpartition('-')
            if manner == 'slow':
                self.hangs_up_within(1.2)
            self.answer(int(status))
            if manner == 'endless':
                self.rfile.read()

    def hangs_up_within(self, seconds):
        readable, _, _ = select.select([self.connection], [], [], seconds)
        return bool(readable)

    def answer(self, status):
        self.send_response(status)
        self.send_header('Location', '/200')
        self.end_headers()


class Endpoints(ThreadingHTTPServer):
    request_queue_size = 2 * CONCURRENCY

    def __init__(self, closed_port):
        super().__init__(('127.0.0.1', 0), Endpoint)
        self.closed_port = closed_port
        self.received = []
        self.repaired = set()

    def named(self, name):
        port = self.closed_port if name == 'closed' else self.server_port
        return {'id': name, 'url': f'http://127.0.0.1:{port}/{name}'}

    def ids_at(self, name):
        return [webhook_id for endpoint, webhook_id, _ in self.received if endpoint == name]


@pytest.fixture
def endpoints(monkeypatch):
    monkeypatch.setenv('no_proxy', '127.0.0.1')
    with socket.socket() as closed:
        closed.bind(('127.0.0.1', 0))
        with Endpoints(closed.getsockname()[1]) as server:
            threading.Thread(target=server.serve_forever, args=[0.01]).start()
            yield server
            server.shutdown()


@pytest.fixture
def sender(monkeypatch):
    monkeypatch.setattr(circuitbreaker, 'monotonic', lambda: 0)     # an open breaker stays open, however slow the test
    sql('SELECT idem.test_reset()')
    spec = importlib.util.spec_from_file_location('webhook_sender', RECIPE)
    module = importlib.util.module_from_spec(spec)      # a new one for each test, with new breakers
    spec.loader.exec_module(module)
    return module


def notify(sender, endpoints, names, events=1):
    """Each endpoint belongs to a tenant of the same name."""
    with sender.database.transaction() as db:
        for name in names:
            for number in range(events):
                sender.notify(db, name, endpoints.named(name), {'id': number})


def work_until(sender, query, rows):
    """Runs a worker until the query returns this set of rows."""
    stop, deadline = threading.Event(), time.monotonic() + 120
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(sender.webhook.work, concurrency=CONCURRENCY, stop=stop)
        try:
            while (found := set(sql(query))) != rows and time.monotonic() < deadline and not worker.done():
                wait([worker], timeout=0.1)
        finally:
            stop.set()
    worker.result()
    assert found == rows


def test_each_endpoint_of_a_tenant_gets_each_event_once(sender, endpoints):
    with sender.database.transaction() as db:
        for number in 1, 2, 1:
            for name in '200', '204':
                sender.notify(db, 'tenant', endpoints.named(name), {'id': number})
    work_until(sender, STATUSES, {('tenant', 200, 4)})
    received = [(f"webhook:{event['id']}:{name}", webhook_id) for name, webhook_id, event in endpoints.received]
    assert sorted(received) == sorted(sql("SELECT idempotency_key, context ->> 'call_key' FROM idem.idempotency"))


def test_410_is_final_until_it_is_delivered_again(sender, endpoints):
    notify(sender, endpoints, ['410', 'slow-410'])
    gone = {('410', 422, 1), ('slow-410', 422, 1)}
    work_until(sender, STATUSES, gone)

    endpoints.repaired.add('410')
    with sender.database.transaction() as db:
        for suffix in '', ':2', ':2':
            sender.notify(db, '410', endpoints.named('410'), {'id': 0}, suffix)
    work_until(sender, STATUSES, gone | {('410', 200, 1)})
    first, second = endpoints.ids_at('410')
    assert first != second


def test_key_outlasts_the_event_and_a_suffix_delivers_it_again(sender, endpoints):
    notify(sender, endpoints, ['200'])
    work_until(sender, STATUSES, {('200', 200, 1)})
    month = "interval '30 days'"
    sql(f"""UPDATE idem.idempotency SET completed_at = completed_at - {month}, expires_at = expires_at - {month},
                response_expires_at = response_expires_at - {month}, sweep_at = sweep_at - {month}""")
    with psycopg.connect(autocommit=True) as db:
        db.execute('CALL idem_sweep()')
    assert sql("SELECT response_status, context ?| '{event,url}' FROM idem.idempotency") == [(200, False)]

    with sender.database.transaction() as db:
        for suffix in '', ':2':
            sender.notify(db, '200', endpoints.named('200'), {'id': 0}, suffix)
    work_until(sender, STATUSES, {('200', 200, 2)})
    assert [event for *_, event in endpoints.received] == [{'id': 0}] * 2


def test_no_endpoint_keeps_its_slot(sender, endpoints):
    notify(sender, endpoints, ['endless-200', 'endless-302', 'trickles'])
    work_until(sender, 'SELECT principal_id, response_status, unknown_reason FROM idem.idempotency',
               {('endless-200', 200, None), ('endless-302', None, 'HTTPStatusError: HTTP 302'),
                ('trickles', None, 'TimeoutError')})


def test_slow_failures_open_the_breaker(sender, endpoints):
    notify(sender, endpoints, ['slow-502', 'slow-200'], events=15)
    work_until(sender, UNTRIED, set())
    end_lease()
    work_until(sender, REASONS, {('slow-502', HELD_BACK), ('slow-200', None)})
    assert FAILURES_TO_OPEN <= len(endpoints.ids_at('slow-502')) < FAILURES_TO_OPEN + CONCURRENCY


def test_any_other_status_is_repeated_with_the_same_id(sender, endpoints):
    names = ['301', '302', '307', '400', '401', '404', '408', '429', '500', '503']
    notify(sender, endpoints, names)
    work_until(sender, REASONS, {(name, f'HTTPStatusError: HTTP {name}') for name in names})
    endpoints.repaired.update(names)
    end_lease()
    work_until(sender, STATUSES, {(name, 200, 1) for name in names})
    for name in names:
        first, *repeats = endpoints.ids_at(name)
        assert set(repeats) == {first}


def test_dead_endpoints_hold_up_nobody_and_leave_nothing_unknown(sender, endpoints, caplog, monkeypatch):
    monkeypatch.setattr(sender, 'SLOW', timedelta(hours=1))       # the 500 is quick on any machine
    notify(sender, endpoints, ['closed', '500', '200', 'hangs'], events=15)
    work_until(sender, UNTRIED, set())
    end_lease()
    work_until(sender, REASONS,
               {('closed', HELD_BACK), ('500', 'HTTPStatusError: HTTP 500'), ('200', None), ('hangs', HELD_BACK)})
    assert 'slowing down' not in caplog.text
    assert len(endpoints.ids_at('200')) == 15

    # No call that went out counts as held back, not even the one that has opened the breaker.
    timeouts = sum(message.endswith(': TimeoutError') for message in caplog.messages)
    refused = sum(': ConnectError' in message for message in caplog.messages)
    assert len(endpoints.ids_at('hangs')) == timeouts
    assert {timeouts, refused} <= set(range(FAILURES_TO_OPEN, FAILURES_TO_OPEN + CONCURRENCY))

    # Five minutes later, one endpoint is back.
    endpoints.repaired.add('hangs')
    monkeypatch.setattr(circuitbreaker, 'monotonic', lambda: 300)
    end_lease()
    delivered = {('200', 200, 15), ('hangs', 200, 15)}
    work_until(sender, STATUSES, delivered | {('closed', None, 15), ('500', None, 15)})

    # After twenty hours, the others are still dead.
    sql("""UPDATE idem.idempotency SET dedup_until = dedup_until - interval '20 hours',
               context = context || jsonb_build_object('give_up_at', context['give_up_at']::numeric - 20 * 3600)
           WHERE state = 'IN_PROGRESS'""")
    endpoints.received.clear()
    end_lease()
    work_until(sender, STATUSES, delivered | {('closed', 424, 15), ('500', 424, 15)})
    assert endpoints.received == []
