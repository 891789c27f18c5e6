"""The wrapper is ATOMIC_REQUESTS for one view, plus the replay.  The table names each exception to that rule."""

from collections.abc import Callable
from typing import NamedTuple
from unittest.mock import patch

from django.core.files.uploadedfile import SimpleUploadedFile
from django.db import connection, transaction
from django.http import Http404, HttpResponse
from django.test import TestCase, TransactionTestCase, modify_settings
from django.test.client import encode_multipart
from django.views import View
from django.views.decorators.csrf import csrf_exempt
from idem.django import idempotent
from rest_framework.exceptions import ValidationError
from rest_framework.parsers import JSONParser

from django_shop import handlers as h
from django_shop.support import IS_ATOMIC, JSON, Customer, is_replay, items, sql


class Unwrapped:
    def __call__(self, **options):
        return lambda view: view

    def non_atomic_requests(self, view):
        return view


class Wrapped:
    def __call__(self, **options):
        return idempotent('order', required=False, **options)

    def non_atomic_requests(self, view):
        return transaction.non_atomic_requests(view)


class Containing(bytes):
    def __eq__(self, body):
        return bytes(self) in body


def failure(error):
    return {'status': 500, 'body': Containing(b'Server Error'), 'error': error, 'rows': []}


def upload(content):
    return {
        'body': encode_multipart('line', {'file': SimpleUploadedFile('list.txt', content)}),
        'kind': 'multipart/form-data; boundary=line',
    }


# The intended differences, each with what it changes for a request with a key.
RETRYABLE_STATUS_ROLLS_BACK = {'rows': []}
EVERY_EXCEPTION_ROLLS_BACK = {'rows': []}
RENDERING_IS_IN_THE_TRANSACTION = {'rows': []}
DISPATCH_IS_OUTSIDE_THE_TRANSACTION = {'rows': ['fee']}
SESSION_IS_SAVED_BEFORE_HOOKS = {'cart': []}
SUCCESS_NEEDS_A_COMMIT = failure('RuntimeError')
HIDDEN_ERROR_IS_NO_SUCCESS = failure('InFailedSqlTransaction')
OPEN_TRANSACTION_IS_REFUSED = failure('Misuse')
FORM_HAS_USED_THE_STREAM = failure('RawPostDataException')
FORM_IS_PARSED_ALREADY = failure('AttributeError')
FORM_NEEDS_A_PARSER = {'status': 415, 'body': Containing(b'Unsupported media type'), 'rows': []}
JSON_MUST_BE_STRICT = {'status': 400, 'body': Containing(b'request_malformed'), 'rows': []}
MIXIN_BRINGS_ATOMIC_REQUESTS_BACK = OPEN_TRANSACTION_IS_REFUSED if IS_ATOMIC else {}
API_VIEW_HIDES_THE_DECORATOR = OPEN_TRANSACTION_IS_REFUSED if IS_ATOMIC else {}
REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING = {} if IS_ATOMIC else {'rows': ['tea']}


class Row(NamedTuple):
    build: Callable
    status: int  # this and the rows are those without idem
    rows: list
    difference: dict = {}
    request: dict = {}
    checks_csrf: bool = False


TEA, PUT, UPLOAD = ['tea'], {'method': 'PUT'}, upload(b'tea')
PARSERS = {
    'form as a dict': Row(h.rest(h.echo_data, parser_classes=[h.DictParser]), 200, TEA),
    'form as text': Row(h.rest(h.echo_data, parser_classes=[h.TextParser]), 200, TEA),
    'form as typed values': Row(h.rest(h.echo_data, parser_classes=[h.TypedParser]), 200, TEA),
    'form with nested files': Row(h.rest(h.echo_data, parser_classes=[h.NestedUploadParser]), 200, TEA, request=UPLOAD),
    'form with a file': Row(h.function(h.echo_file), 200, TEA, request=UPLOAD),
    "file with curl's default type": Row(h.rest(h.echo_file, parser_classes=[h.UploadParser]), 200, TEA),
    'file': Row(h.rest(h.echo_file, parser_classes=[h.UploadParser]), 200, TEA, request={'kind': 'text/csv'}),
    'file that is parsed early': Row(
        h.rest(h.echo_file, parser_classes=[h.UploadParser], check_permissions=h.parse_early),
        200,
        TEA,
        request={'kind': 'text/csv'},
    ),
    'typed values that are parsed early': Row(
        h.rest(h.echo_data, parser_classes=[h.TypedParser], check_permissions=h.parse_early),
        200,
        TEA,
        request={'kind': 'text/xml'},
    ),
}
ERROR_HANDLERS = {
    'raised error': Row(h.rest(h.throw(ValidationError)), 400, []),
    'raised error under api_view': Row(h.rest_function(h.throw(ValidationError)), 400, []),
    'raised error as a 200': Row(h.rest(h.throw(ValidationError), get_exception_handler=h.errors_as_200), 200, []),
    'raised error without set_rollback': Row(
        h.rest(h.throw(KeyError), get_exception_handler=h.errors_without_rollback), 400, TEA, EVERY_EXCEPTION_ROLLS_BACK
    ),
    'handled error': Row(h.rest(h.handle_error), 400, [], REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING),
    'handled error under api_view': Row(
        h.rest_function(h.handle_error), 400, [], REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING
    ),
    'handled error as a 200': Row(
        h.rest(h.handle_error, get_exception_handler=h.errors_as_200),
        200,
        [],
        REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING,
    ),
    'handled error in an own 409': Row(
        h.rest(h.handle_error_in_own_response(409)), 409, [], REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING
    ),
    'handled error in an atomic handler': Row(h.rest(transaction.atomic(h.handle_error)), 400, TEA),
    'batch with a savepoint for each item': Row(
        h.rest(h.batch_with_a_savepoint_for_each_item), 207, ['tea', 'cake', 'milk']
    ),
    'handled database error': Row(h.rest(h.handle_database_error), 400, []),
    'call of exception_handler': Row(
        h.rest(h.call_exception_handler), 400, [], REST_FRAMEWORK_ROLLS_BACK_ONLY_WITH_THE_SETTING
    ),
    'set_rollback in finalize_response': Row(h.rest(h.conflict, finalize_response=h.finalize_with_rollback), 409, []),
    '5xx from finalize_response': Row(
        h.rest(h.conflict, finalize_response=h.finalize_as_502), 502, TEA, RETRYABLE_STATUS_ROLLS_BACK
    ),
    'renderer that reads view.response': Row(h.rest(h.conflict, renderer_classes=[h.EnvelopeRenderer]), 409, TEA),
}
TABLE = {
    'success': Row(h.function(h.nothing), 201, TEA),
    'redirect with cookies': Row(h.function(h.redirect_with_cookies), 302, TEA),
    'returned 422': Row(h.function(h.answer(422)), 422, TEA),
    'returned 429': Row(h.function(h.answer(429)), 429, TEA, RETRYABLE_STATUS_ROLLS_BACK),
    'returned 503': Row(h.function(h.answer(503)), 503, TEA, RETRYABLE_STATUS_ROLLS_BACK),
    'exception': Row(h.function(h.throw(KeyError)), 500, []),
    'Http404': Row(h.function(h.throw(Http404)), 404, []),
    'template': Row(h.function(h.template('{{ orders.count }}')), 200, TEA),
    'broken template': Row(h.function(h.template('{% url "none" %}')), 500, TEA, RENDERING_IS_IN_THE_TRANSACTION),
    'changed session': Row(h.function(h.empty_cart), 201, TEA),
    'changed session in REST framework': Row(h.rest(h.empty_cart), 201, TEA),
    'new session key': Row(h.function(h.cycle_key), 201, TEA),
    'logout': Row(h.function(h.sign_out), 201, TEA),
    'commit hook': Row(h.function(h.add_hook), 201, ['tea', 'receipt']),
    'failing commit hook': Row(h.function(h.empty_cart_and_fail_in_hook), 500, TEA, SESSION_IS_SAVED_BEFORE_HOOKS),
    'failing commit': Row(h.function(h.break_foreign_key), 500, []),
    'set_rollback and a 400': Row(h.function(h.answer(400, h.ask_for_rollback)), 400, []),
    'set_rollback and a 200': Row(h.function(h.answer(200, h.ask_for_rollback)), 200, [], SUCCESS_NEEDS_A_COMMIT),
    'set_rollback in a savepoint': Row(h.function(h.ask_for_rollback_in_savepoint), 200, TEA),
    'caught error and a 409': Row(h.function(h.answer(409, h.catch_duplicate)), 409, []),
    'caught error and a 200': Row(h.function(h.answer(200, h.catch_duplicate)), 200, [], HIDDEN_ERROR_IS_NO_SUCCESS),
    'caught error around a savepoint': Row(h.function(h.catch_duplicate_around_savepoint), 201, TEA),
    **ERROR_HANDLERS,
    'JSON': Row(h.rest(h.echo_data), 200, TEA, request={'body': '{"price": 4.90}', 'kind': JSON}),
    'JSON with a byte order mark': Row(h.function(h.echo_body), 200, TEA, request={'body': '\ufeff{}', 'kind': JSON}),
    **{
        f'JSON {body}': Row(h.function(h.echo_body), 200, TEA, JSON_MUST_BE_STRICT, {'body': body, 'kind': JSON})
        for body in (b'{', b'"th\xe9"', b'NaN', rb'"\ud83d"', rb'"\u0000"', b'{"a": 1, "a": 2}')
    },
    'bytes of a form': Row(h.function(h.echo_body), 200, TEA),
    'bytes of a multipart form': Row(h.function(h.echo_body), 200, TEA, FORM_HAS_USED_THE_STREAM, UPLOAD),
    'upload_handlers': Row(h.function(h.set_upload_handlers), 201, TEA, FORM_IS_PARSED_ALREADY, UPLOAD),
    'form that the view ignores': Row(h.rest(h.nothing, parser_classes=[JSONParser]), 201, TEA, FORM_NEEDS_A_PARSER),
    **PARSERS,
    'check in a second base': Row(h.second_base(h.StaffOnly), 403, []),
    'check in a second base, for GET': Row(h.second_base(h.StaffOnly), 403, [], request={'method': 'GET'}),
    'check in a second base, after two decorators': Row(h.second_base_after_two_decorators, 403, []),
    'check in a second base of a viewset': Row(h.second_base_of_viewset, 403, []),
    'atomic in a second base': Row(
        h.second_base(h.on_dispatch(transaction.atomic, View)), 201, TEA, OPEN_TRANSACTION_IS_REFUSED
    ),
    'CSRF check': Row(h.orders, 403, [], checks_csrf=True),
    'csrf_exempt in a base': Row(h.exempt_base, 201, TEA, checks_csrf=True),
    'first of two wrapped bases': Row(h.two_wrapped_bases, 201, TEA),
    'second of two wrapped bases': Row(h.two_wrapped_bases, 201, ['cake'], request=PUT),
    'wrapped base whose dispatch is skipped': Row(h.wrapped_base_whose_dispatch_is_skipped, 201, ['cake'], request=PUT),
    'overridden handler': Row(h.overridden_handler, 201, ['card', 'tea']),
    'mixin before a wrapped base': Row(h.mixin_before_wrapped_base, 201, TEA, MIXIN_BRINGS_ATOMIC_REQUESTS_BACK),
    'routed class with a mixin': Row(h.routed_class(h.LoginRequiredMixin, h.Posts), 201, TEA),
    'routed class with a decorated first base': Row(
        h.routed_class(h.on_dispatch(h.login_required, View), h.Posts), 201, TEA
    ),
    'routed class with an exempt second base': Row(
        h.routed_class(h.Posts, h.on_dispatch(csrf_exempt, View)), 201, TEA, checks_csrf=True
    ),
    'write in dispatch': Row(h.write_in_dispatch, 500, [], DISPATCH_IS_OUTSIDE_THE_TRANSACTION, PUT),
    'usual decorators': Row(h.usual_decorators, 302, TEA),
    'api_view': Row(h.api_view_without_non_atomic_requests, 201, TEA, API_VIEW_HIDES_THE_DECORATOR),
    'api_view with non_atomic_requests': Row(h.rest_function(h.nothing), 201, TEA),
    'check on dispatch': Row(h.check_on('dispatch'), 403, []),
    'check on the handler': Row(h.check_on('post'), 403, []),
    'atomic below, and set_rollback': Row(h.atomic_below(h.answer(200, h.ask_for_rollback)), 200, []),
    'atomic below, and a caught error': Row(h.atomic_below(h.answer(200, h.catch_duplicate)), 200, []),
    'atomic on the handler': Row(h.atomic_on_handler, 201, TEA),
    'atomic on dispatch': Row(
        h.routed_class(h.on_dispatch(transaction.atomic, h.Posts)), 201, TEA, OPEN_TRANSACTION_IS_REFUSED
    ),
    'atomic above': Row(h.atomic_above, 201, TEA, OPEN_TRANSACTION_IS_REFUSED),
    'dispatch that tries again': Row(h.dispatch_that_tries_again, 201, TEA),
    'wrapped view that calls another': Row(
        h.wrapped_view_that_calls_another, 201, ['tea', 'tea'], OPEN_TRANSACTION_IS_REFUSED
    ),
}


def atomic_requests():
    return patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True)


class BothWays(Customer):
    def test_table(self):
        for name, row in self.table.items():
            middleware = {'append': ['django.middleware.csrf.CsrfViewMiddleware'] if row.checks_csrf else []}
            with self.subTest(name), modify_settings(MIDDLEWARE=middleware), self.assertNoLogs('idem'):
                self.compare(row)

    def test_own_success_after_a_handled_error_is_committed_with_a_warning(self):
        cases = [
            (h.rest(h.handle_error_in_own_response(200)), 200, TEA),
            (h.rest(h.handle_error_and_go_on), 207, ['tea', 'cake']),
            (h.rest_function(h.handle_error_and_go_on), 207, ['tea', 'cake']),
        ]
        with atomic_requests(), self.assertLogs('idem') as logs:
            for build, status, rows in cases:
                self.start_over()
                view = build(Wrapped())
                first, retry = self.send(view), self.send(view)
                self.assertEqual((first.status_code, is_replay(retry), items()), (status, True, rows))
        [warning] = logs.output
        self.assertIn('"order" calls handle_exception', warning)

    def test_success_after_a_handled_error_in_atomic_loses_that_block_with_a_warning(self):
        difference = {} if IS_ATOMIC else {'rows': ['tea', 'cake']}
        with self.assertLogs('idem') if IS_ATOMIC else self.assertNoLogs('idem') as logs:
            self.compare(Row(h.rest(h.batch_in_atomic), 207, TEA, difference))
            self.compare(Row(h.rest(h.handle_error_in_savepoint), 201, TEA, difference))
        if IS_ATOMIC:
            [warning] = logs.output
            self.assertIn('"order" calls handle_exception inside an atomic block', warning)

    def compare(self, row):
        with atomic_requests():
            before = self.outcome_of(row.build(Unwrapped()), row)
        self.assertEqual((before['status'], before['rows']), (row.status, row.rows))

        view = row.build(Wrapped())
        if IS_ATOMIC:
            self.assertEqual(self.outcome_of(view, row, key=None), before)
        first = self.outcome_of(view, row)
        self.assertEqual(first, before | row.difference)

        if first['rows'] and first['status'] < 500:
            self.client.force_login(self.user)
            retry = self.send(view, **row.request)
            self.assertEqual(
                (is_replay(retry), retry.status_code, retry.content, items()),
                (True, first['status'], first['body'], first['rows']),
            )

    def outcome_of(self, view, row, **options):
        self.start_over(raise_request_exception=False, enforce_csrf_checks=row.checks_csrf)
        old_key = self.client.session.session_key
        response = self.send(view, **row.request, **options)
        cookies = {name: cookie.value for name, cookie in response.cookies.items()}
        if cookies.get('sessionid'):
            cookies['sessionid'] = 'old' if cookies['sessionid'] == old_key else 'new'
        return {
            'status': response.status_code,
            'body': response.content,
            'cookies': cookies,
            'rows': items(),
            'cart': self.client.session.get('cart'),
            'error': response.exc_info and response.exc_info[0].__name__,
        }


class WithCommits(BothWays, TransactionTestCase):
    table = TABLE


class InTestCase(BothWays, TestCase):
    table = ERROR_HANDLERS  # they must not roll the test back

    def test_each_parser_tells_two_bodies_apart(self):
        for name, row in PARSERS.items():
            view, other = row.build(Wrapped()), upload(b'cake') if row.request is UPLOAD else {'body': 'item=cake'}
            statuses = [self.send(view, key=name, **sent).status_code for sent in (row.request, row.request | other)]
            self.assertEqual(statuses, [200, 409], name)

    def test_sibling_of_a_wrapped_class_keeps_its_transaction(self):
        with atomic_requests(), self.assertRaises(KeyError):
            self.send(h.sibling_of_wrapped_class(Wrapped()), **PUT)
        self.assertEqual(items(), [])

    def test_second_base_that_has_no_transaction_gets_none(self):
        build = h.second_base(h.on_dispatch(transaction.non_atomic_requests, h.FailingPuts))
        with atomic_requests(), self.assertRaises(KeyError):
            self.send(build(Wrapped()), **PUT)
        self.assertEqual(items(), ['cake'])

    def test_dispatch_stays_an_ordinary_function(self):
        orders = h.orders(Wrapped())
        orders.dispatch.csrf_exempt = True
        self.assertTrue(orders.as_view().csrf_exempt)
        with patch.object(orders, 'dispatch', autospec=True, return_value=HttpResponse(status=202)):
            self.assertEqual(self.send(orders).status_code, 202)
        copy = type('Copy', orders.__bases__, dict(vars(orders)))
        self.assertEqual([is_replay(self.send(copy)) for _ in range(2)], [False, True])

    def test_marks_are_those_of_the_decorated_class(self):
        def is_exempt(build):
            return [hasattr(build(wrap).as_view(), 'csrf_exempt') for wrap in (Unwrapped(), Wrapped())]

        self.assertEqual(is_exempt(h.second_base(h.on_dispatch(csrf_exempt, View))), [True, False])
        self.assertEqual(is_exempt(h.second_base_that_ends_an_exemption), [False, True])

    def test_decorated_first_base_bypasses_a_wrapped_base(self):
        view = h.subclass(h.on_dispatch(h.login_required, View), h.orders(Wrapped()))
        self.assertEqual(([self.send(view).status_code for _ in range(2)], items()), ([201, 201], TEA * 2))

    def test_nearest_decorator_counts_in_a_diamond(self):
        root = idempotent('root', method='post')(h.subclass(h.Posts, h.Puts))
        left = idempotent('left', method='put')(h.subclass(root))
        right = idempotent('right', method='post')(h.subclass(root))
        self.send(h.subclass(left, right))
        self.assertEqual(sql('SELECT operation FROM idem.idempotency'), [('right',)])

    def test_advice_for_an_open_transaction_names_middleware(self):
        with self.assertRaisesRegex(Exception, 'already open.*middleware'):
            self.send(h.atomic_above(Wrapped()))
