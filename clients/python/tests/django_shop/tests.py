import json
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from unittest.mock import Mock, patch

import idem
import idem.django
import idem.testing
from django.contrib.auth.models import User
from django.core.files.uploadedfile import SimpleUploadedFile
from django.db import DatabaseError, IntegrityError, connection, connections, transaction
from django.http import HttpResponse, HttpResponseRedirect, StreamingHttpResponse
from django.template import engines
from django.template.response import TemplateResponse
from django.test import Client, RequestFactory, SimpleTestCase, TestCase, TransactionTestCase
from django.test.client import encode_multipart
from docstrings import run_example
from rest_framework import decorators, generics
from rest_framework.exceptions import ValidationError

from django_shop import views
from django_shop.models import Order
from django_shop.support import IS_ATOMIC, sql

WRAPPED = '/orders', '/optional', '/class', '/subclass', '/api/function', '/api/orders'


def afterwards(effect):
    return patch.object(views, 'afterwards', Mock(side_effect=effect))


def returning(status):
    return afterwards(lambda request: HttpResponse('no', status=status))


def client_of(user):
    client = Client()
    client.force_login(user)
    return client


class Shop:
    def setUp(self):
        sql('SELECT idem.test_reset()')
        self.user = User.objects.create(id=1, username='customer-1')
        self.client = client_of(self.user)

    def post(
        self,
        path='/orders',
        body='{"item": "tea"}',
        key='key-1',
        kind='application/json',
        client=None,
        method='POST',
        **headers,
    ):
        headers.update({} if key is None else {'Idempotency-Key': key})
        return (client or self.client).generic(method, path, body, kind, headers=headers)

    def assert_stored(self, orders, keys):
        self.assertEqual((Order.objects.count(), *sql('SELECT count(*) FROM idem.idempotency')[0]), (orders, keys))

    def assert_replay(self, first, retry):
        self.assertNotIn('idempotent-replayed', first)
        self.assertEqual(retry['idempotent-replayed'], 'true')
        del retry['idempotent-replayed']
        self.assertEqual((retry.status_code, retry.content), (first.status_code, first.content))
        self.assertEqual(retry.headers, first.headers)

    def assert_problem(self, response, status, code):
        self.assertEqual((response.status_code, json.loads(response.content)['code']), (status, code))


class Rules(Shop):
    """They hold with real commits, and inside a TestCase."""

    def test_retry_is_replayed(self):
        for path in WRAPPED:
            first, retry = self.post(path, key=path), self.post(path, '{ "item":"tea" }', key=path)
            self.assertEqual(first.status_code, 201)
            self.assert_replay(first, retry)
        self.assert_stored(6, 6)
        self.assertEqual(sql('SELECT count(*) FROM idem.test_events()'), [(4,)])

    def test_hash_is_that_of_the_sql_function(self):
        self.post('/orders?gift=1')
        self.assertEqual(
            sql("""SELECT request_hash = idem_request_hash('POST', '/orders?gift=1', '{"item": "tea"}')
                                FROM idem.idempotency"""),
            [(True,)],
        )

    def test_key_of_another_request(self):
        self.post()
        for other in {'body': '{"item": "cake"}'}, {'body': ''}, {'path': '/optional'}, {'method': 'PUT'}:
            self.assert_problem(self.post(**other), 409, 'idempotency_key_reused')
        self.post(key='empty', body='')
        self.assert_problem(self.post('/orders?gift=1', key='empty', body=''), 409, 'idempotency_key_reused')
        self.assert_stored(2, 2)

    def test_bad_requests(self):
        self.assert_problem(self.post(key=None), 400, 'idempotency_key_missing')
        self.assert_problem(self.post(key=None, client=Client()), 400, 'idempotency_key_missing')
        self.assert_problem(self.post('/optional', key='k' * 256), 400, 'idempotency_key_malformed')
        self.assert_problem(self.post(body='{'), 400, 'request_malformed')
        self.assert_stored(0, 0)
        self.assertEqual(self.post(body='{', kind='text/plain').status_code, 201)

    def test_refused_body_is_told_the_cause(self):
        for body, cause in (
            ('{}'.encode('utf-16'), 'UTF-16'),
            (b'["caf\xe9"]', 'UTF-8'),
            ('[' * 1001 + ']' * 1001, 'deep'),
        ):
            self.assertIn(cause, json.loads(self.post(body=body).content)['detail'])

    def test_byte_order_mark_is_skipped(self):
        first = self.post(body='\ufeff{"item": "tea"}')
        self.assertEqual(first.status_code, 201)
        self.assert_replay(first, self.post(body='{"item": "tea"}'))

    def test_body_with_too_many_values(self):
        with self.settings(DATA_UPLOAD_MAX_MEMORY_SIZE=None):
            self.assert_problem(self.post(body='[' + '0,' * 2_100_000 + '0]'), 400, 'request_malformed')
        self.assert_stored(0, 0)

    def test_two_users_with_one_key(self):
        other = client_of(User.objects.create(id=2, username='customer-2'))
        for path in WRAPPED:
            self.assertNotEqual(self.post(path, key=path).json(), self.post(path, key=path, client=other).json())
        self.assert_stored(12, 12)

    def test_no_principal_is_made_up(self):
        for path, headers in ('/orders', {}), ('/guests', {}), ('/guests', {'Guest': ''}):
            with self.assertRaisesRegex(idem.Misuse, 'no principal'):
                self.post(path, client=Client(), **headers)
        orders = [self.post('/guests', client=Client(), Guest=guest).json()['order'] for guest in 'aab']
        self.assertEqual([order == orders[0] for order in orders], [True, True, False])

    def test_authentication_comes_before_a_replay(self):
        self.post('/api/orders')
        User.objects.update(username='former customer')
        self.assertEqual(self.post('/api/orders').status_code, 403)
        self.assertEqual(self.post('/api/orders', client=Client()).status_code, 403)
        with self.assertRaisesRegex(idem.Misuse, "before REST framework's authentication"):
            self.post('/api/early', key='key-2')
        self.assert_stored(1, 1)

    def test_requests_that_pass_through_run_as_before(self):
        requests = [{'path': '/optional', 'key': None}, {'method': 'GET'}, {'path': '/class', 'method': 'PUT'}]
        for request in requests * 2:
            self.assertEqual(self.post(**request).status_code, 201)
        self.assert_stored(6, 0)
        for request in requests:
            with afterwards(KeyError), self.assertRaises(KeyError):
                self.post(**request)
        self.assert_stored(6 if IS_ATOMIC else 9, 0)

    def test_request_without_a_key_has_dispatch_in_its_transaction(self):
        with afterwards(KeyError), self.assertRaises(KeyError):
            self.post('/subclass', key=None, Fee='yes')
        self.assert_stored(0 if IS_ATOMIC else 2, 0)

    def test_view_that_had_no_transaction_gets_none(self):
        with afterwards(KeyError), self.assertRaises(KeyError):
            self.post('/non-atomic', method='PUT')
        self.assert_stored(1, 0)

    def test_other_action_that_calls_a_wrapped_one_keeps_its_transaction(self):
        path = f'/api/orders/{self.post("/api/orders").json()["result"]["id"]}'
        with afterwards(ValidationError):
            self.assertEqual(self.post(path, '{"item": "cake"}', None, method='PATCH').status_code, 400)
        self.assertEqual(Order.objects.get().item, 'tea' if IS_ATOMIC else 'cake')
        self.assert_problem(self.post(path, key=None, method='PUT'), 400, 'idempotency_key_missing')
        first, retry = (self.post(path, '', 'key-2', method='DELETE') for _ in range(2))
        self.assertEqual(first.status_code, 204)
        self.assert_replay(first, retry)

    def test_response_is_finalized_once(self):
        response = self.post('/api/orders')
        document = {'result': {'id': Order.objects.get().pk, 'item': 'tea'}}
        self.assertEqual((response.data, response.json()), (document, document))

    def test_returned_responses_are_stored(self):
        template = engines['django'].from_string('{{ orders.count }} orders')
        responses = [
            lambda request: HttpResponseRedirect('/thanks'),
            lambda request: HttpResponse('sold out', status=409),
            lambda request: TemplateResponse(request, template, {'orders': Order.objects}),
        ]
        for number, respond in enumerate(responses):
            with afterwards(respond):
                first, retry = self.post(key=str(number)), self.post(key=str(number))
            self.assert_replay(first, retry)
        self.assertEqual(retry.content, b'3 orders')
        self.assert_stored(3, 3)

    def test_failures_roll_back(self):
        for status in 429, 500, 503:
            with returning(status):
                response = self.post()
            self.assertEqual((response.status_code, response.content), (status, b'no'))
        with afterwards(KeyError), self.assertRaises(KeyError):
            self.post()
        for path in '/api/function', '/api/orders':
            with afterwards(ValidationError):
                self.assertEqual(self.post(path).status_code, 400)
        self.assert_stored(0, 0)
        self.assertEqual(self.post().status_code, 201)

    def test_response_of_a_broken_transaction(self):
        def catch_in_orm():
            with suppress(IntegrityError):
                User.objects.create(username='customer-1')

        def catch_in_sql():
            with suppress(DatabaseError):
                sql('SELECT 1 / 0')

        def then(action, status):
            return afterwards(lambda request: action() or HttpResponse('own', status=status))

        for action in catch_in_orm, catch_in_sql, lambda: transaction.set_rollback(True):
            with then(action, 422):
                self.assertEqual(self.post().content, b'own')
            with then(action, 200), self.assertRaisesRegex(Exception, 'asked for a rollback|transaction is aborted'):
                self.post()
        self.assert_stored(0, 0)

    def test_cookies_go_only_to_the_first_response(self):
        def set_cookies(request):
            response = HttpResponse(headers={'Set-Cookie': 'raw=secret'})
            response.set_cookie('token', 'secret')
            return response

        with afterwards(set_cookies):
            first, retry = self.post(), self.post()
        self.assertEqual((first['Set-Cookie'], first.cookies['token'].value), ('raw=secret', 'secret'))
        self.assertEqual((retry.get('Set-Cookie'), retry.cookies), (None, {}))

    def test_stream_is_a_misuse(self):
        with afterwards(lambda request: StreamingHttpResponse([b'a'])):
            self.assertRaisesRegex(idem.Misuse, 'StreamingHttpResponse', self.post)
        self.assert_stored(0, 0)

    def test_form_counts_by_its_fields_and_files(self):
        def send(path, boundary, item='tea', photo=b'photo'):
            form = {'item': item, 'photo': SimpleUploadedFile('a.png', photo), 'csrfmiddlewaretoken': boundary}
            return self.post(path, encode_multipart(boundary, form), path, f'multipart/form-data; boundary={boundary}')

        photos = []
        for path in '/orders', '/api/orders':
            with afterwards(lambda request: photos.append(request.FILES['photo'].read())):
                self.assert_replay(send(path, 'one'), send(path, 'two'))
            for other in {'item': 'cake'}, {'photo': b'other'}:
                self.assert_problem(send(path, 'one', **other), 409, 'idempotency_key_reused')
        self.assertEqual(photos, [b'photo'] * 2)
        statuses = [
            self.post(body=body, kind='application/x-www-form-urlencoded').status_code
            for body in ('a=1&b=%00', 'b=%00&a=1', 'a=2&b=%00')
        ]
        self.assertEqual(statuses, [201, 201, 409])
        self.assertEqual(self.client.post('/orders', headers={'Idempotency-Key': 'no fields'}).status_code, 201)
        self.assert_stored(4, 4)

    def test_stream_that_rest_framework_has_parsed(self):
        statuses = [
            self.post('/api/orders', json.dumps({'item': item}), kind='application/streamed+json').status_code
            for item in ('tea', 'tea', 'cake')
        ]
        self.assertEqual(statuses, [201, 201, 409])
        self.assert_stored(1, 1)

    def test_stream_that_other_code_has_read(self):
        factory = RequestFactory(headers={'Idempotency-Key': 'key-1'})
        for view in views.required, views.api_function:
            for request in (
                factory.post('/', {'item': 'tea'}),
                factory.post('/', {'item': 'tea'}, 'application/json'),
                factory.post('/', 'item=tea', 'application/x-www-form-urlencoded'),
            ):
                request.user, request._dont_enforce_csrf_checks = self.user, True
                request.read()
                request.POST.get('as a middleware would')
                self.assertRaisesRegex(idem.Misuse, 'read before the view', view, request)
        self.assert_stored(0, 0)

    def test_open_transaction_is_not_joined(self):
        with transaction.atomic(), self.assertRaisesRegex(idem.Misuse, 'already open'):
            self.post()
        self.assert_stored(0, 0)


class InTestCase(Rules, TestCase):
    def test_inbox(self):
        def add_order(db, message):
            Order.objects.create(customer=self.user, item=json.loads(message.value)['order'])

        self.post()
        ((event_id,),) = sql('SELECT event_id FROM idem.test_events()')
        inbox = idem.Inbox('copies', idem.django.Database(), {'order-placed': add_order})
        self.assertEqual([idem.testing.deliver(inbox, event_id=event_id) for _ in range(2)], ['applied', 'duplicate'])
        with self.assertRaises(KeyError) as raised:
            idem.testing.deliver(inbox, 'order-placed', {})
        self.assertFalse(hasattr(raised.exception, '__notes__'))
        inbox.handle(idem.Message('t', 0, 0, 'malformed', None, b'{', {'ce_type': 'order-placed'}))
        self.assertEqual(sql('SELECT message_id FROM idem.dead_letter'), [(b'malformed',)])
        self.assert_stored(2, 1)

    def test_example_of_the_docstring(self):
        example = run_example(idem.django.idempotent, Order=Order, OrderSerializer=views.OrderSerializer)
        self.assert_replay(*(example.place_order(self.form_with('key-1')) for _ in range(2)))
        self.assert_stored(1, 1)

    def form_with(self, key):
        request = RequestFactory().post('/', {'item': 'tea'}, headers={'Idempotency-Key': key})
        request.user, request._dont_enforce_csrf_checks = self.user, True
        return request

    def test_call_is_refused(self):
        send = Mock()
        call = idem.Call(
            idem.django.Database(),
            'payment',
            namespace='test',
            timeout=timedelta(seconds=60),
            prepare=Mock(),
            send=send,
            respond=Mock(),
            settle=Mock(),
            unknown=Mock(),
        )
        self.assertRaisesRegex(idem.Misuse, 'TransactionTestCase', call.run, 1, 'key-1', b'{}')
        send.assert_not_called()

    def test_without_djangos_mark_it_is_refused(self):
        with patch.object(connection, 'atomic_blocks', [object()]), self.assertRaisesRegex(idem.Misuse, 'already open'):
            idem.once(idem.django.Database(), 'order', 1, 'key-1', None, Mock())


KILLED = """
import os, signal
from django.db import transaction
from django_shop import tests

def die():
    os.kill(os.getpid(), signal.SIGKILL)

with tests.afterwards(lambda request: %s):
    tests.Shop().post(client=tests.client_of(tests.User.objects.get()))
"""


class WithCommits(Rules, TransactionTestCase):
    def test_double_click(self):
        def first_click():
            try:
                return self.post()
            finally:
                connections.close_all()

        started, released = threading.Event(), threading.Event()
        with afterwards(lambda request: started.set() or released.wait(300) and None), ThreadPoolExecutor() as threads:
            first = threads.submit(first_click)
            try:
                self.assertTrue(started.wait(300))
                self.assert_problem(self.post(client=client_of(self.user)), 409, 'operation_in_progress')
            finally:
                released.set()
        self.assert_replay(first.result(), self.post())
        self.assert_stored(1, 1)

    def test_commit_that_fails(self):
        def orphan(request):
            Order.objects.update(customer_id=999)

        for path in '/orders', '/api/orders':
            with afterwards(orphan), self.assertRaises(IntegrityError):
                self.post(path)
        self.assert_stored(0, 0)

    def test_lost_connection_is_a_503(self):
        with afterwards(lambda request: sql('SELECT pg_terminate_backend(pg_backend_pid())')), self.assertLogs('idem'):
            response = self.post()
        self.assert_problem(response, 503, 'try_again')
        self.assertEqual(self.post().status_code, 201)
        self.assert_stored(1, 1)

    def retry_after_kill(self, when):
        killed = subprocess.run([sys.executable, '-m', 'django', 'shell', '-v', '0', '-c', KILLED % when])
        self.assertEqual(killed.returncode, -signal.SIGKILL)
        deadline = time.monotonic() + 120
        while (retry := self.post()).status_code == 409 and time.monotonic() < deadline:
            time.sleep(0.05)  # until the server has noticed
        self.assertEqual((retry.status_code, retry.json()), (201, {'order': Order.objects.get().pk}))
        self.assertEqual(sql('SELECT count(*) FROM idem.test_events()'), [(1,)])
        return retry

    def test_kill_before_commit(self):
        self.assertNotIn('idempotent-replayed', self.retry_after_kill('die()'))

    def test_kill_after_commit(self):
        self.assertIn('idempotent-replayed', self.retry_after_kill('transaction.on_commit(die)'))


class Mistakes(SimpleTestCase):
    def test_misplaced_decorator(self):
        async def asynchronous(request):
            pass

        idempotent = idem.django.idempotent
        mistakes = [
            ('below @api_view', idempotent('o'), decorators.api_view(['POST'])(views.place)),
            ('synchronous', idempotent('o'), asynchronous),
            ('name its handler', idempotent('o'), views.Orders),
            ('name its handler', idempotent('o', method='post'), views.place),
            ('name its handler', views.required, views.Orders()),
            (r"\['post'\]", idempotent('o', method='create'), generics.CreateAPIView),
            ('partial_update', idempotent('o', method='perform_create'), views.OrderViewSet),
            ('name of the operation', idempotent, views.place),
        ]
        for advice, function, argument in mistakes:
            self.assertRaisesRegex(idem.Misuse, advice, function, argument)

    def test_sqlite(self):
        with self.assertRaisesRegex(idem.Misuse, 'needs PostgreSQL.*sqlite'):
            idem.once(idem.django.Database('sqlite'), 'order', 1, 'key-1', None, Mock())
        with self.assertRaisesRegex(idem.Misuse, 'needs PostgreSQL.*sqlite'):
            idem.emit(connections['sqlite'], 'shop.orders', 1, 'order-placed', {})
