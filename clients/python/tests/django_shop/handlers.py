"""Ordinary handlers, for the table in tests_both_ways.py.

Each function builds a view.  It gets `wrap`, which stands for `idempotent` with an operation, or else does nothing.
"""

from contextlib import suppress
from datetime import date
from decimal import Decimal

from django.contrib.auth import logout
from django.contrib.auth.decorators import login_required, permission_required
from django.contrib.auth.mixins import LoginRequiredMixin, UserPassesTestMixin
from django.contrib.auth.models import User
from django.core.files.uploadhandler import TemporaryFileUploadHandler
from django.db import DataError, IntegrityError, transaction
from django.http import HttpResponse, HttpResponseRedirect
from django.template import engines
from django.template.response import TemplateResponse
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.cache import never_cache
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST
from rest_framework import decorators, parsers, renderers, viewsets
from rest_framework.exceptions import ValidationError
from rest_framework.response import Response
from rest_framework.views import APIView, exception_handler

from django_shop.models import Order
from django_shop.support import FORM, place, sql

# Views that place an order, and then do one more thing


def function(then):
    def view(request):
        placed = place()
        return then(request) or placed

    return lambda wrap: wrap()(view)


def rest(then, **attributes):
    def post(self, request):
        placed = place()
        return then(request) or placed

    return lambda wrap: wrap(method='post')(type('Orders', (APIView,), {'post': post, **attributes}))


def rest_function(then):
    return lambda wrap: wrap.non_atomic_requests(decorators.api_view(['POST'])(function(then)(wrap)))


def nothing(request):
    pass


def answer(status, after=nothing):
    return lambda request: after(request) or HttpResponse('own page', status=status)


def throw(error):
    def then(request):
        raise error

    return then


def redirect_with_cookies(request):
    response = HttpResponseRedirect('/thanks')
    response.set_cookie('last', 'tea')
    response.delete_cookie('cart')
    return response


def empty_cart(request):
    request.session['cart'] = []


def cycle_key(request):
    empty_cart(request)
    request.session.cycle_key()


def sign_out(request):
    logout(request)


def template(source):
    return lambda request: TemplateResponse(request, engines['django'].from_string(source), {'orders': Order.objects})


def add_hook(request):
    transaction.on_commit(lambda: place('receipt'))


def empty_cart_and_fail_in_hook(request):
    transaction.on_commit(lambda: 1 / 0)
    empty_cart(request)


def ask_for_rollback(request):
    transaction.set_rollback(True)


def ask_for_rollback_in_savepoint(request):
    with transaction.atomic():
        place('cake')
        transaction.set_rollback(True)
    return HttpResponse(Order.objects.count())


def catch_duplicate(request):
    with suppress(IntegrityError):
        User.objects.create(id=1)


def catch_duplicate_around_savepoint(request):
    with suppress(IntegrityError), transaction.atomic():
        User.objects.create(id=1)


def break_foreign_key(request):
    Order.objects.update(customer_id=999)


# Error handlers and renderers


def handle_error(request):
    return request.parser_context['view'].handle_exception(ValidationError('sold out'))


def handle_error_in_own_response(status):
    return lambda request: Response({'error': handle_error(request).data}, status)


def handle_error_and_go_on(request):
    handle_error(request)
    return place('cake', 207)


def handle_error_in_savepoint(request):
    with transaction.atomic():
        place('cake')
        handle_error(request)


def batch_in_atomic(request):
    with transaction.atomic():
        place('cake')
        return Response({'errors': [handle_error(request).data]}, 207)


def batch_with_a_savepoint_for_each_item(request):
    errors = []
    with transaction.atomic():
        for item in 'cake', 'sold out', 'milk':
            try:
                with transaction.atomic():
                    place(item)
                    if item == 'sold out':
                        raise ValidationError(item)
            except ValidationError as error:
                errors.append(error.detail)
        return Response({'errors': errors}, 207)


def handle_database_error(request):
    with suppress(DataError):
        sql('SELECT 1 / 0')
    return handle_error(request)


def call_exception_handler(request):
    return exception_handler(ValidationError('sold out'), {})


def conflict(request):
    return Response('sold out', 409)


def errors_as_200(view):
    return lambda error, context: Response({'error': exception_handler(error, context).data})


def errors_without_rollback(view):
    return lambda error, context: Response('sold out', 400)


def finalize_with_rollback(view, request, response):
    transaction.set_rollback(True)
    return APIView.finalize_response(view, request, response)


def finalize_as_502(view, request, response):
    return APIView.finalize_response(view, request, Response({'cause': response.data}, 502))


class EnvelopeRenderer(renderers.JSONRenderer):
    """Like JSON:API's, it takes the status from the view."""

    def render(self, data, media_type, context):
        response = getattr(context['view'], 'response', None)
        return super().render({'errors' if response and response.status_code >= 400 else 'data': data})


# Bodies and parsers


def echo_body(request):
    return HttpResponse(request.body)


def echo_data(request):
    return Response(request.data)


def echo_file(request):
    return HttpResponse(request.FILES['file'].read())


def set_upload_handlers(request):
    request.upload_handlers = [TemporaryFileUploadHandler(request)]


def parse_early(view, request):
    """As a permission does, or the CSRF check of SessionAuthentication."""
    len(request.data)


class DictParser(parsers.FormParser):
    def parse(self, *arguments):
        return {'order': super().parse(*arguments).dict(), 'csrfmiddlewaretoken': 'kept'}


class NestedUploadParser(parsers.MultiPartParser):
    def parse(self, *arguments):
        return {'attachments': super().parse(*arguments).files.getlist('file')}


class TypedParser(parsers.BaseParser):
    media_type = '*/*'

    def parse(self, stream, *_):
        return [stream.read(), Decimal('4.90'), date(2020, 1, 1)]


class TextParser(parsers.BaseParser):
    media_type = FORM

    def parse(self, stream, *_):
        return stream.read().decode()


class UploadParser(parsers.FileUploadParser):
    def get_filename(self, *_):
        return 'list.txt'


# Inheritance


class Posts(View):
    def post(self, request):
        return place()


class Puts(View):
    def put(self, request):
        return place('cake')


class FailingPuts(View):
    def put(self, request):
        place('cake')
        raise KeyError


class StaffOnly(UserPassesTestMixin, View):
    def test_func(self):
        return self.request.user.is_staff


class ChargesFee(View):
    def dispatch(self, request):
        place('fee')
        return super().dispatch(request)


def subclass(*bases):
    return type('Subclass', bases, {})


def on_dispatch(decorator, *bases):
    return method_decorator(decorator, name='dispatch')(subclass(*bases))


def orders(wrap):
    return wrap(method='post')(subclass(Posts))


def second_base(base):
    return lambda wrap: subclass(orders(wrap), base)


def second_base_after_two_decorators(wrap):
    return subclass(wrap(method='post')(wrap(method='put')(subclass(Posts, Puts))), StaffOnly)


def second_base_of_viewset(wrap):
    @wrap(method='create')
    class Orders(viewsets.ViewSet):
        def create(self, request):
            return place()

    class Closed(viewsets.ViewSet):
        def dispatch(self, request):
            return HttpResponse(status=403)

    return subclass(Orders, Closed).as_view({'post': 'create'})


def two_wrapped_bases(wrap):
    return subclass(orders(wrap), wrap(method='put')(subclass(Puts)))


def wrapped_base_whose_dispatch_is_skipped(wrap):
    """method_decorator calls the dispatch that it has found, whatever the bases of a subclass."""
    return subclass(on_dispatch(never_cache, orders(wrap)), wrap(method='put')(subclass(Puts)))


def exempt_base(wrap):
    return wrap(method='post')(subclass(on_dispatch(csrf_exempt, Posts)))


def second_base_that_ends_an_exemption(wrap):
    exempt = on_dispatch(csrf_exempt, Posts)
    return subclass(wrap(method='post')(subclass(exempt)), subclass(LoginRequiredMixin, exempt))


def sibling_of_wrapped_class(wrap):
    base = on_dispatch(transaction.non_atomic_requests('sqlite'), Posts, FailingPuts)
    wrap(method='post')(subclass(base)).as_view()
    return subclass(base)


def overridden_handler(wrap):
    class Gifts(orders(wrap)):
        def post(self, request):
            place('card')
            return super().post(request)

    return Gifts


def mixin_before_wrapped_base(wrap):
    return subclass(LoginRequiredMixin, orders(wrap))


def routed_class(*bases):
    return lambda wrap: wrap(method='post')(subclass(*bases))


def write_in_dispatch(wrap):
    return wrap(method='put')(subclass(ChargesFee, FailingPuts))


# Stacked decorators


def usual_decorators(wrap):
    return never_cache(login_required(require_POST(function(redirect_with_cookies)(wrap))))


def check_on(name):
    check = permission_required('django_shop.add_order', raise_exception=True)
    return lambda wrap: method_decorator(check, name=name)(orders(wrap))


def api_view_without_non_atomic_requests(wrap):
    return decorators.api_view(['POST'])(function(nothing)(wrap))


def atomic_below(then):
    return lambda wrap: wrap()(transaction.atomic(lambda request: place() and then(request)))


def atomic_above(wrap):
    return transaction.atomic(function(nothing)(wrap))


def atomic_on_handler(wrap):
    return method_decorator(transaction.atomic, name='post')(orders(wrap))


def dispatch_that_tries_again(wrap):
    def twice(dispatch):
        def view(request):
            with suppress(TimeoutError):
                return dispatch(request)
            return dispatch(request)

        return view

    @method_decorator(twice, name='dispatch')
    @wrap(method='post')
    class Orders(View):
        has_failed = False

        def post(self, request):
            if not self.has_failed:
                self.has_failed = True
                raise TimeoutError
            return place()

    return Orders


def wrapped_view_that_calls_another(wrap):
    return function(function(nothing)(wrap))(wrap)
