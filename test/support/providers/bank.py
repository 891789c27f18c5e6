"""The invented bank of docs/calls.md, on loopback.

POST /charges charges at most once for each Idempotency-Key, and GET /charges?key=KEY lists that key's charges.  The
payment method decides the outcome: see STATE_OF.  Each request takes one of `faults`.  That is either a status, which
the bank gives before it looks at the request, or "kept 500", "reset" or "hang", which come after it has acted.
"""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

STATE_OF = {'visa': 'succeeded', 'mastercard': 'succeeded', 'debit': 'processing', 'expired': 'declined'}


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        bank, body = self.server, self.rfile.read(int(self.headers.get('Content-Length', 0)))
        with bank.lock:
            bank.requests += 1
            fault = bank.faults.pop(0) if bank.faults else ''
            if fault.isdigit():
                status, document = int(fault), {}
            elif self.command == 'GET':
                status, document = bank.find(*parse_qs(urlsplit(self.path).query)['key'])
            else:
                status, document = bank.charge(self.headers['Idempotency-Key'], json.loads(body), fault)
            reply = json.dumps(document).encode()
        if fault == 'hang':
            self.rfile.read()       # until the client gives up
        if fault not in ('hang', 'reset'):
            self.send_response(status)
            self.send_header('Content-Length', str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    do_GET = do_POST = serve    # noqa: N815

    def log_message(self, *_):
        """The tests look at the bank's attributes."""


class Bank(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(('127.0.0.1', 0), Handler)
        self.lock = threading.Lock()
        self.requests = 0
        self.faults = []
        self.charges = []
        self.answers = {}   # by idempotency key

    def charge(self, key, request, fault):
        if key not in self.answers:
            charge = {'key': key, 'amount': request['amount'], 'state': STATE_OF[request['method']]}
            self.charges.append(charge)
            if fault == 'kept 500':
                self.answers[key] = 500, {}
            else:
                self.answers[key] = (402, {}) if charge['state'] == 'declined' else (201, charge)
        return self.answers[key]

    def find(self, key):
        return 200, {'charges': [charge for charge in self.charges if charge['key'] == key]}
