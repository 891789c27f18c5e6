"""The recipe in one of its languages, in a process of its own, which reaches the mock of Stripe over a socket.

Its driver takes a POST with a JSON list of texts: a function's name and its arguments.  It answers with the result as
text, with a 502 for an error of Stripe's SDK, with a 409 for the recipe's refusal, or with a 500.  "start" starts the
`work` of an operation, with its `ask` if the next argument is "ask", and "stop" waits until that has stopped.
"""

import json
import os
import re
import subprocess
import tempfile
import threading
from contextlib import contextmanager
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from database import column, sql
from mock_stripe import Request
from steps import TIMEOUT
from world import WEBHOOK_SECRET, Refusal, ShopError

from waiting import wait_until


class StripeHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get('Content-Length', 0))).decode()
        request = Request(self.command, url.path, dict(parse_qsl(body or url.query)), self.headers['Idempotency-Key'])
        answer = self.server.processes[-1].request(request)
        if self.server.hangs:
            self.rfile.read()  # until the client gives up
        elif answer:
            self.send_response(answer[0])
            self.send_header('Content-Length', str(len(reply := json.dumps(answer[1]).encode())))
            self.end_headers()
            self.wfile.write(reply)

    do_GET = do_POST

    def log_message(self, *_):
        """The story has each request."""


class RemoteShop:
    def __init__(self, build, timeout=TIMEOUT):
        self.build, self.timeout = build, timeout
        self.programs = []
        self.mock = ThreadingHTTPServer(('127.0.0.1', 0), StripeHandler)
        self.mock.processes = []  # the innermost one makes the requests, since the others wait for it
        self.mock.hangs = False
        threading.Thread(target=self.mock.serve_forever, args=[0.01], daemon=True).start()
        _, self.log = self.start(build.driver)
        self.port = int(wait_until('the driver listens', lambda: re.search(r'listening on (\d+)\n', self.said()))[1])

    def start(self, command, database=None, user='shop_app'):
        """Starts a program.  Returns it, and the file with its output."""
        database = database or os.environ['PGDATABASE']
        environment = os.environ | {
            'PGUSER': user,
            'PGDATABASE': database,
            'SPRING_DATASOURCE_URL': f'jdbc:postgresql://127.0.0.1:{os.environ["PGPORT"]}/{database}?user=shop_app',
            'STRIPE_API_KEY': 'sk_test_mock',
            'STRIPE_WEBHOOK_SECRET': WEBHOOK_SECRET,
            'MOCK_URL': f'http://127.0.0.1:{self.mock.server_port}',
            'no_proxy': '127.0.0.1',
            'TIMEOUT': str(self.timeout),
        }
        with tempfile.NamedTemporaryFile(dir=self.build.folder, suffix='.log', delete=False) as log:
            command = ['setpriv', '--pdeathsig', 'KILL', *command]
            program = subprocess.Popen(command, cwd=self.build.folder, env=environment, stdout=log, stderr=log)
        self.programs.append(program)
        return program, Path(log.name)

    def said(self):
        return self.log.read_text()

    def close(self):
        for program in self.programs:
            program.kill()
            program.wait()
        self.mock.shutdown()
        self.mock.server_close()

    @contextmanager
    def running_as(self, process):
        self.mock.processes.append(process)
        try:
            yield
        finally:
            self.mock.processes.remove(process)

    def call(self, *words):
        connection = HTTPConnection('127.0.0.1', self.port, timeout=70)  # less than the SDKs' default timeout
        connection.request('POST', '/', json.dumps([str(word) for word in words]))
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        if response.status == 502:
            raise ShopError(text)
        if response.status == 409:
            raise Refusal(text)
        if response.status != 200:
            raise RuntimeError(text)
        return text

    def checkout(self, *arguments):
        status, document = self.call('checkout', *arguments).split(' ', 1)
        return int(status), json.loads(document)

    def __getattr__(self, name):
        """The recipe's other functions."""
        return partial(self.call, name)

    def make_calls(self, operation):
        self.work(operation, 'send', "state = 'IN_PROGRESS' AND lease_expires_at <= now()")

    def ask_about(self, operation):
        self.work(operation, 'ask', "state = 'UNKNOWN'")

    def work(self, operation, job, is_waiting):
        """Runs a loop until it has made an attempt at each record that is waiting now."""
        def is_done(resource, attempt):
            return not column(
                f"""SELECT 1 FROM idem.idempotency WHERE resource_id = %s
                    AND (attempt = %s AND {is_waiting} OR state = 'IN_PROGRESS' AND NOT yielded)""",
                resource,
                attempt,
            )

        records = f'SELECT resource_id, attempt FROM idem.idempotency WHERE operation = %s AND {is_waiting}'
        if waiting := sql(records, operation):
            self.call('start', operation, job)
            try:
                wait_until(f'each {operation} has had its {job}', lambda: all(is_done(*each) for each in waiting))
            finally:
                self.call('stop')
