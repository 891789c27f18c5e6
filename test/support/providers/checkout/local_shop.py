"""The recipe in Python, run in this process, so that it can die or be overtaken at each commit and each request.

The mock takes the place of the HTTP client under Stripe's SDK.
"""

import importlib
import json
import os
import sys
import threading
from contextlib import contextmanager
from urllib.parse import parse_qsl, urlsplit

import idem
import psycopg
import stripe
from builds import copy_recipe
from mock_stripe import Request
from steps import TIMEOUT
from world import WEBHOOK_SECRET, Refusal, ShopError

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
    def __init__(self, folder):
        os.environ.update(STRIPE_API_KEY='sk_test_mock', STRIPE_WEBHOOK_SECRET=WEBHOOK_SECRET)
        stripe.RequestsClient = Wire
        copy_recipe(
            'python',
            folder,
            ('checkout/settings.py', 'seconds=10', f'seconds={TIMEOUT}'),
            ('checkout/settings.py', 'import psycopg', 'from local_shop import pooled_connection'),
            ('checkout/settings.py', '(psycopg.connect)', '(pooled_connection)'),
        )
        sys.path.insert(0, str(folder))
        self.recipe = recipe = importlib.import_module('checkout')
        self.calls = {
            'payment': (recipe.pay, recipe.ask),
            'renewal': (recipe.renewal, recipe.ask),
            'refund': (recipe.refund, recipe.ask_refund),
        }

    @contextmanager
    def running_as(self, process):
        outer, here.process = getattr(here, 'process', None), process
        try:
            yield
        except (self.recipe.NotPayable, self.recipe.NotRefundable) as refusal:
            raise Refusal(str(refusal)) from refusal
        except Exception as error:
            errors = error.exceptions if isinstance(error, ExceptionGroup) else [error]
            if all(isinstance(each, EXPECTED_ERRORS) for each in errors):
                raise ShopError(type(errors[0]).__name__) from error
            raise
        finally:
            here.process = outer

    def __getattr__(self, name):
        """The recipe's other functions."""
        return getattr(self.recipe, name)

    def checkout(self, key, body, order, amount, payment_method, stripe_customer):
        response = self.recipe.checkout(42, key, body.encode(), order, amount, payment_method, stripe_customer or None)
        return response.status, json.loads(response.body)

    def receive(self, body, signature):
        self.recipe.receive(body.encode(), signature)

    def make_calls(self, operation):
        self.calls[operation][0].recover()

    def ask_about(self, operation):
        call, ask = self.calls[operation]
        call.reconcile(ask)
