"""Serves the functions of a copy of checkout.py, as remote_shop.py describes."""

import json
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import checkout
import stripe

threads = ThreadPoolExecutor()
workers = []


def check_out(key, body, order, amount, payment_method):
    response = checkout.checkout(42, key, body.encode(), order, int(amount), payment_method)
    return f'{response.status} {response.body.decode()}'


def start(loop):
    stop = threading.Event()
    call = checkout.refund if loop == 'refund' else checkout.pay
    ask = {'ask': checkout.ask, 'ask_after_restore': checkout.ask_after_restore}.get(loop)
    workers.append((stop, threads.submit(call.work, ask=ask, stop=stop)))


def stop():
    event, worker = workers.pop()
    event.set()
    worker.result()


COMMANDS = {
    'checkout': check_out,
    'client_secret': checkout.client_secret,
    'receive': lambda body, signature: checkout.receive(body.encode(), signature),
    'cancel_order': checkout.cancel_order,
    'close_abandoned': checkout.close_abandoned,
    'start': start,
    'stop': stop,
}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        command, *arguments = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        try:
            status, text = 200, COMMANDS[command](*arguments) or ''
        except stripe.StripeError as error:
            status, text = 502, type(error).__name__
        except Exception:
            status, text = 500, traceback.format_exc()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        """The log is for the recipe."""


server = ThreadingHTTPServer(('127.0.0.1', 0), Handler)
print(f'listening on {server.server_port}', flush=True)
server.serve_forever()
