"""Serves the functions of a copy of the recipe in Python, as remote_shop.py describes."""

import json
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import checkout
import stripe

CALLS = {
    'payment': (checkout.pay, checkout.ask),
    'renewal': (checkout.renewal, checkout.ask),
    'refund': (checkout.refund, checkout.ask_refund),
}

threads = ThreadPoolExecutor()
workers = []


def check_out(key, body, order, amount, payment_method, stripe_customer):
    card = payment_method, stripe_customer or None
    response = checkout.checkout(42, key, body.encode(), order, json.loads(amount), *card)
    return f'{response.status} {response.body.decode()}'


def renew(customer, subscription, period, amount, *rest):
    return str(checkout.renew(int(customer), subscription, date.fromisoformat(period), json.loads(amount), *rest))


def start(operation, job):
    stop = threading.Event()
    call, ask = CALLS[operation]
    workers.append((stop, threads.submit(call.work, ask=ask if job == 'ask' else None, stop=stop)))


def stop():
    event, worker = workers.pop()
    event.set()
    worker.result()


COMMANDS = {
    'checkout': check_out,
    'client_secret': checkout.client_secret,
    'receive': lambda body, signature: checkout.receive(body.encode(), signature),
    'cancel_order': checkout.cancel_order,
    'stop_payment': checkout.stop_payment,
    'close_abandoned': checkout.close_abandoned,
    'refund_part': lambda order, key, amount: checkout.refund_part(order, key, json.loads(amount)),
    'close_refund': lambda order, key, amount: checkout.close_refund(order, key, json.loads(amount)),
    'close_refund_again': lambda order, key, paid: checkout.close_refund_again(order, key, json.loads(paid)),
    'copy_ledger': checkout.copy_ledger,
    'renew': renew,
    'retry_renewal': checkout.retry_renewal,
    'reconcile_after_restore': checkout.reconcile_after_restore,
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
        except (checkout.NotPayable, checkout.NotRefundable) as refusal:
            status, text = 409, str(refusal)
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
