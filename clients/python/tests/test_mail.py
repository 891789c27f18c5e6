"""The mail of "Scheduled calls", which is repeated until it succeeds."""

import email
import socketserver
import subprocess
import sys
import threading

import pytest
from calls import END_LEASES, RECORDS
from listings import listing_of, run_listing
from support import empty_tables, sql, wait_until  # noqa: F401

LISTING = 'docs/scheduled-calls.md', 'Repeat a mail until it succeeds'
RESPONSES = 'SELECT state, response_status FROM idem.idempotency'


class Session(socketserver.StreamRequestHandler):
    """Speaks enough SMTP for smtplib."""

    def handle(self):
        replies = {b'': b'220 ready', b'DATA': b'354 go on', b'QUIT': b'221 bye'}
        replies |= self.server.faults.pop(0) if self.server.faults else {}
        command = b''
        while self.reply(replies.get(command, b'250 ok')):
            if command == b'DATA':
                lines = iter(self.rfile.readline, b'.\r\n')
                self.server.mails.append(email.message_from_bytes(b''.join(lines)))
                command = b'.'
            elif not (command := self.rfile.readline()[:4].upper()):
                return

    def reply(self, line):
        """Whether the session goes on. None in place of a line stays silent until the client has gone."""
        if line is None:
            self.server.is_silent.set()
            self.rfile.read()
            return False
        self.wfile.write(line + b'\r\n')
        return not line.startswith((b'221', b'421'))


@pytest.fixture
def relay(monkeypatch):
    """Each of its faults replaces some replies of one session."""
    with socketserver.ThreadingTCPServer(('127.0.0.1', 0), Session) as server:
        server.faults, server.mails, server.is_silent = [], [], threading.Event()
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.setenv('MAIL_RELAY', f'127.0.0.1:{server.server_address[1]}')
        yield server
        server.shutdown()


@pytest.fixture
def receipt():
    listing = run_listing(*LISTING)
    with listing.database.transaction() as db:
        listing.receipt.schedule(db, 'system:receipt', 7, context={'address': 'customer@example.com', 'order': 7})
    return listing.receipt


def recover_when_due(receipt):
    sql(END_LEASES)
    receipt.recover(limit=1)


@pytest.mark.parametrize('fault', [{b'': b'421 busy'}, {b'RCPT': b'450 4.2.0 later'}, {b'RCPT': b'550 5.7.1 no relay'}])
def test_it_outlasts_more_failures_than_max_tries(relay, receipt, fault):
    relay.faults = [fault] * 12
    while relay.faults:
        left = len(relay.faults)
        recover_when_due(receipt)
        assert (len(relay.faults), sql(RECORDS)[0][0]) == (left - 1, 'IN_PROGRESS')
    recover_when_due(receipt)
    assert sql(RESPONSES) == [('COMPLETED', 201)]
    assert [mail['To'] for mail in relay.mails] == ['customer@example.com']


@pytest.mark.parametrize(('silent_after', 'copies'), [(b'', 1), (b'.', 2)])
def test_it_outlasts_a_killed_worker(relay, receipt, silent_after, copies):
    relay.faults = [{silent_after: None}]
    with subprocess.Popen([sys.executable, '-c', listing_of(*LISTING, 'python') + 'receipt.work()']) as worker:
        try:
            wait_until(relay.is_silent.is_set)
        finally:
            worker.kill()
    recover_when_due(receipt)
    assert sql(RESPONSES) == [('COMPLETED', 201)]
    [(call_key,)] = sql("SELECT context ->> 'call_key' FROM idem.idempotency")
    assert [mail['Message-ID'] for mail in relay.mails] == [f'<{call_key}@shop.example>'] * copies


def test_an_unknown_address_ends_it(relay, receipt):
    relay.faults = [{b'RCPT': b'550 5.1.1 no such user'}]
    recover_when_due(receipt)
    assert (sql(RESPONSES), relay.mails) == ([('COMPLETED', 422)], [])
