"""The recipe's checkout.py in this process, so that it can die or be overtaken at each commit and each request.

The mock takes the place of the HTTP client under Stripe's SDK.
"""

import json
import os
import threading
from contextlib import contextmanager
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import database
import idem
import psycopg
import stripe
from mock_stripe import Request
from steps import TIMEOUT
from world import WEBHOOK_SECRET, ShopError

EXPECTED_ERRORS = (stripe.StripeError, idem.Unavailable, psycopg.errors.SerializationFailure)

here = threading.local()
idle_connections = []


class Wire(stripe.HTTPClient):
    name = 'mock'

    def __init__(self, timeout):
        super().__init__()
        assert 0 < timeout <= TIMEOUT

    def request(self, method, url, headers, post_data=None, **_):
        url = urlsplit(url)
        form = dict(parse_qsl(post_data or url.query))
        answer = here.process.request(Request(method.upper(), url.path, form, headers.get('Idempotency-Key')))
        if answer is None:
            raise stripe.APIConnectionError('the connection has failed', should_retry=True)
        return json.dumps(answer[1]), answer[0], {}


class WatchedConnection(psycopg.Connection):
    def transaction(self):
        """A thread of the package's own belongs to no step.  Recovery has one that locks a record to skip it."""
        return self.watched_transaction() if hasattr(here, 'process') else super().transaction()

    @contextmanager
    def watched_transaction(self):
        rival = None
        try:
            with super().transaction():
                yield
                rival = here.process.start_rival()
                here.process.point('before a commit')
        finally:
            if rival:
                rival.join()
        here.process.point('after a commit')


@contextmanager
def pooled_connection():
    try:
        db = idle_connections.pop()
    except IndexError:
        db = WatchedConnection.connect(user='shop_app', autocommit=True)
    try:
        yield db
    finally:
        if not db.closed:
            idle_connections.append(db)


class LocalShop:
    def __init__(self):
        os.environ.update(STRIPE_API_KEY='sk_test_mock', STRIPE_WEBHOOK_SECRET=WEBHOOK_SECRET)
        stripe.RequestsClient = Wire
        source = database.source_of(
            'checkout.py', ('seconds=10', f'seconds={TIMEOUT}'), ('(psycopg.connect)', '(pooled_connection)')
        )
        names = {'__name__': 'checkout', 'pooled_connection': pooled_connection}
        exec(compile(source, 'checkout.py', 'exec'), names)
        self.recipe = SimpleNamespace(**names)

    @contextmanager
    def running_as(self, process):
        outer, here.process = getattr(here, 'process', None), process
        try:
            yield
        except Exception as error:
            errors = error.exceptions if isinstance(error, ExceptionGroup) else [error]
            if all(isinstance(each, EXPECTED_ERRORS) for each in errors):
                raise ShopError(type(errors[0]).__name__) from error
            raise
        finally:
            here.process = outer

    def checkout(self, key, body, order, amount, payment_method):
        response = self.recipe.checkout(42, key, body.encode(), order, amount, payment_method)
        return response.status, json.loads(response.body)

    def client_secret(self, payment):
        return self.recipe.client_secret(payment)

    def receive(self, body, signature):
        self.recipe.receive(body.encode(), signature)

    def cancel_order(self, order):
        self.recipe.cancel_order(order)

    def close_abandoned(self):
        self.recipe.close_abandoned()

    def make_calls(self, operation):
        (self.recipe.pay if operation == 'payment' else self.recipe.refund).recover()

    def ask_about_payments(self):
        self.recipe.pay.reconcile(self.recipe.ask)
