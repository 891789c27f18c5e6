"""Twilio on loopback, as its documentation describes it, for tests with its own SDKs.  Stripe's mock is in checkout/.

Usage: python3 test/support/providers/mock.py [PORT]     prints its port, and serves until it is ended

It creates messages, and refuses a number that does not begin with a plus or is in ERROR_OF_NUMBER.  A test has these
routes:

    POST /mock/faults   a JSON list, of which each following request takes one: see REFUSALS, "302", and "kept 500",
                        "reset" and "hang", which come after the provider has acted
    GET  /mock/state    the number of requests, and the messages that were created
    POST /mock/reset    forgets everything
"""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

# Twilio gives these before it looks at the request.
REFUSALS = ('400', '401', '429', '503')
# A region that is not enabled, a recipient who has opted out, and a sender that is not the account's.
ERROR_OF_NUMBER = {'+15005550003': 21408, '+15005550004': 21610, '+15005550007': 21606}


def twilio_error(status, code):
    return status, {'status': status, 'code': code, 'message': 'a message that quotes customer data', 'more_info': ''}


class Providers:
    def __init__(self):
        self.requests = 0
        self.faults = []
        self.messages = []

    def create_message(self, form, fault):
        if not form['To'].startswith('+'):
            return twilio_error(400, 21211)
        if code := ERROR_OF_NUMBER.get(form['To']) or ERROR_OF_NUMBER.get(form.get('From')):
            return twilio_error(400, code)
        self.messages.append({'sid': f'SM{len(self.messages) + 1}', 'status': 'queued', 'to': form['To']})
        return twilio_error(500, 20500) if fault == 'kept 500' else (201, self.messages[-1])

    def answer(self, form, fault):
        if fault == '302':
            return 302, {}
        return twilio_error(int(fault), 20000 + int(fault)) if fault in REFUSALS else self.create_message(form, fault)


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        url, fault = urlsplit(self.path), None
        body = self.rfile.read(int(self.headers.get('Content-Length', 0))).decode()
        with self.server.lock:
            providers = self.server.providers
            if url.path.startswith('/mock/'):
                status, document = 200, self.control(url.path, body)
            else:
                providers.requests += 1
                fault = providers.faults.pop(0) if providers.faults else None
                status, document = providers.answer(dict(parse_qsl(body or url.query)), fault)
            reply = json.dumps(document).encode()
        if fault == 'hang':
            self.rfile.read()       # until the client gives up
        if fault not in ('hang', 'reset'):
            self.send_response(status)
            if status == 302:
                self.send_header('Location', '/mock/state')
            self.send_header('Content-Type', 'application/json')
            self.send_header('Content-Length', str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    do_GET = do_POST = serve    # noqa: N815

    def control(self, path, body):
        if path == '/mock/reset':
            self.server.providers = Providers()
        elif path == '/mock/faults':
            self.server.providers.faults = json.loads(body)
        return {name: getattr(self.server.providers, name) for name in ('requests', 'messages')}

    def log_message(self, *_):
        """The tests ask for the state."""


class Mock(ThreadingHTTPServer):
    def __init__(self, port=0):
        super().__init__(('127.0.0.1', port), Handler)
        self.lock = threading.Lock()
        self.providers = Providers()


if __name__ == '__main__':
    mock = Mock(*map(int, sys.argv[1:]))
    print(mock.server_port, flush=True)
    mock.serve_forever()
