"""Serves the page, and does what it asks for: runs, rows, and the code of the guards."""

import errno
import inspect
import json
import pathlib
import queue
from http.server import ThreadingHTTPServer

from guards import PAIRS
from httpjson import JsonHandler, Problem, json_answer
from parts import Failed
from rows import rows_of
from run import DISASTERS, FAILURES

FILES = pathlib.Path(__file__).parent / 'page'
TYPES = {'.html': 'text/html; charset=utf-8', '.css': 'text/css', '.js': 'text/javascript', '.svg': 'image/svg+xml'}


def code():
    """The two functions of each guard, as they stand in guards.py."""
    return {guard: [inspect.getsource(function) for function in pair] for guard, pair in PAIRS.items()}


def read_wish(body):
    """What a page may ask of a run."""
    def is_list_of(names, value):
        return isinstance(value, list) and all(name in names for name in value)

    wish = {'failures': body.get('failures', []), 'guards': body.get('guards', []),
            'seed': body.get('seed', 1), 'customers': body.get('customers', 100), 'tag': body.get('tag')}
    if not (is_list_of([*FAILURES, *DISASTERS], wish['failures']) and is_list_of([*PAIRS], wish['guards'])
            and isinstance(wish['seed'], int) and wish['customers'] in range(10, 101)):
        raise Problem(400, 'request_malformed', 'There is no such failure, guard, seed or number of customers.')
    return wish


class Page(JsonHandler):
    lab = None
    timeout = None  # a page that is open listens for as long as it likes

    def handle(self):
        try:
            super().handle()
        except ConnectionError:
            pass  # the browser was closed

    def dispatch(self, method):
        super().dispatch(lambda: self.check_sender() or method())

    def check_sender(self):
        """Other pages in the same browser can reach this port as well.  They can't give
        our name as the host, and can't hide whose they are when they send something."""
        port = self.server.server_port
        hosts = {f'127.0.0.1:{port}', f'localhost:{port}'}
        origin = self.headers.get('Origin')
        if self.headers.get('Host') not in hosts or origin and origin.removeprefix('http://') not in hosts:
            raise Problem(403, 'not_from_here', 'Only the page of the lab itself may ask.')

    def get(self):
        path, _, query = self.path.partition('?')
        if path == '/events':
            return self.send_events()
        if path == '/code':
            return json_answer(200, code())
        if path == '/rows':
            return self.rows(query)
        file = FILES / (path[1:] or 'index.html')
        if file.parent != FILES or not file.is_file():
            raise Problem(404, 'not_found', 'There is no such page.')
        return 200, [['Content-Type', TYPES[file.suffix]], ['Cache-Control', 'no-store'],
                     ['Content-Security-Policy', "default-src 'self'; frame-ancestors 'none'"]], file.read_bytes()

    def rows(self, customer):
        try:
            with self.lab.one_at_a_time:
                return json_answer(200, rows_of(self.lab, customer))
        except (KeyError, ValueError):
            raise Problem(404, 'not_found', 'There is no such customer.') from None

    def post(self):
        if self.path != '/runs':
            raise Problem(404, 'not_found', 'Nothing answers here.')
        try:
            return json_answer(200, self.lab.run(read_wish(self.read_json())))
        except Failed as error:
            raise Problem(500, 'run_failed', str(error)) from None

    def send_events(self):
        """The progress of all runs, until the page is closed."""
        listener = queue.Queue()
        self.lab.listeners.add(listener)
        try:
            self.send_response(200)
            self.send_header('Content-Type', 'text/event-stream')
            self.end_headers()
            while True:
                try:
                    event, value = listener.get(timeout=15)
                    self.wfile.write(f'event: {event}\ndata: {json.dumps(value)}\n\n'.encode())
                except queue.Empty:
                    self.wfile.write(b': still here\n\n')
        except OSError:
            return None  # the page is closed
        finally:
            self.lab.listeners.remove(listener)

    def log_message(self, format, *args):
        pass


def listen(port):
    """On the port, or on the next one that is free."""
    while True:
        try:
            return ThreadingHTTPServer(('127.0.0.1', port), Page)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            port += 1


def serve(lab, port):
    """Until a signal comes."""
    Page.lab = lab
    server = listen(port)
    server.daemon_threads = True
    print(f'\nThe lab is open:  http://127.0.0.1:{server.server_port}\n\nCtrl-C closes it.', flush=True)
    server.serve_forever()
