"""The listings of docs/existing-django-service.md, of the README and of the doc comment.  None may cause a log."""

from types import SimpleNamespace
from unittest import skipIf

import idem
import ninja
from django.contrib.auth import login
from django.contrib.auth.decorators import login_required
from django.contrib.auth.mixins import PermissionRequiredMixin
from django.contrib.auth.models import Permission
from django.db import IntegrityError
from django.http import HttpResponse
from django.test import Client, TransactionTestCase
from django.utils.decorators import method_decorator
from docstrings import run_example
from ninja.security import HttpBearer

from django_shop import handlers, views
from django_shop.support import IS_ATOMIC, JSON, Customer, is_replay, items, place, run_listing, sql

# What the listings take for granted.
NAMES = {
    **vars(views),
    'login_required': login_required,
    'PermissionRequiredMixin': PermissionRequiredMixin,
    'IntegrityError': IntegrityError,
    'render': lambda request, template, context=None: HttpResponse(template),
    'create_order': lambda request: place(),
}


def recipe(heading, **names):
    return run_listing('docs/existing-django-service.md', heading, **NAMES | names)


def tenant_middleware(get_response):
    def middleware(request):
        request.tenant = SimpleNamespace(pk=request.headers['Tenant'])
        return get_response(request)

    return middleware


class Guide(Customer, TransactionTestCase):
    def runs_once(self, view, *request, status=201, **options):
        with self.assertNoLogs('idem'):
            first, retry = (self.send(view, *request, **options) for _ in range(2))
        self.assertEqual(
            [(one.status_code, one.content, is_replay(one)) for one in (first, retry)],
            [(status, first.content, False), (status, first.content, True)],
        )
        return first

    def test_first_listings(self):
        guide, readme = recipe('Wrap the view'), run_listing('README.md', 'In your service', **NAMES)
        comment = run_example(idem.django.idempotent, **NAMES)
        for number, view in enumerate(
            [guide.place_order, guide.OrderViewSet.as_view({'post': 'create'}), readme.place_order, comment.place_order]
        ):
            self.runs_once(view, key=str(number))
        self.assertEqual(items(), ['tea'] * 4)

    def test_mixin_checks_a_retry(self):
        view = recipe('Access checks on a class').Orders
        self.user.user_permissions.add(Permission.objects.get(codename='add_order'))
        view.permission_required = f'django_{view.permission_required}'  # this project's app
        self.runs_once(view)
        self.user.user_permissions.clear()
        self.assertEqual(self.send(view).status_code, 403)
        self.client.logout()
        self.assertEqual((self.send(view).status_code, items()), (302, ['tea']))

    def test_decorator_checks_a_retry_only_on_dispatch(self):
        def view_with_check_on(name):
            view = idem.django.idempotent('order', method='post')(handlers.subclass(handlers.Posts))
            return method_decorator(login_required, name=name)(view)

        self.runs_once(view_with_check_on('dispatch'))
        self.client.logout()
        self.assertEqual(self.send(view_with_check_on('dispatch')).status_code, 302)
        self.assertRaisesRegex(idem.Misuse, 'no principal', self.send, view_with_check_on('post'))

    def test_guest_whose_session_changes(self):
        for change in lambda request: login(request, self.user), lambda request: request.session.flush():
            shop = recipe('Guests', create_order=lambda request, change=change: change(request) or place())
            self.client = Client()
            self.send(shop.order_form, method='GET')
            self.runs_once(shop.place_order)
            self.send(shop.order_form, method='GET')
            self.assertTrue(is_replay(self.send(shop.place_order)))
        self.assertEqual(items(), ['tea'] * 2)

    def test_changeover_from_session_keys(self):
        def view_for(principal):
            return idem.django.idempotent('order', principal=principal)(lambda request: place())

        view = view_for(run_listing('docs/upgrade-notes/from-0.8.0.md', "Security fixes in Django's wrapper").guest_of)
        with self.assertLogs('idem'):
            self.send(view_for(lambda request: request.session.session_key))
            self.assertTrue(is_replay(self.send(view)))
        self.send(recipe('Guests').order_form, method='GET')
        self.runs_once(view, key='key-2')
        self.assertEqual(sql('SELECT count(DISTINCT principal_id) FROM idem.idempotency'), [(2,)])

    def test_tenants_with_one_user_id_and_key(self):
        with self.modify_settings(MIDDLEWARE={'append': f'{__name__}.tenant_middleware'}):
            for tenant in '12':
                self.runs_once(recipe('Tenants').place_order, Tenant=tenant)
        self.assertEqual(items(), ['tea'] * 2)

    def test_error_page(self):
        shop = recipe('An error page after a rollback', create_order=lambda request: place() and place(item=None))
        self.assertEqual((self.runs_once(shop.place_order, status=200).content, items()), (b'order.html', []))

    @skipIf(IS_ATOMIC, 'the recipe needs ATOMIC_REQUESTS off')
    def test_ninja(self):
        class Bearer(HttpBearer):
            def authenticate(self, request, token):
                return tokens.get(token)

        class OrderIn(ninja.Schema):
            item: str

        class OrderOut(OrderIn):
            id: int

        tokens, api = {'token': self.user}, ninja.NinjaAPI(auth=Bearer())
        recipe('django-ninja', api=api, OrderIn=OrderIn, OrderOut=OrderOut)
        self.client.logout()
        request, options = (api.urls, '{"item": "tea"}', JSON), {'url': '/orders', 'Authorization': 'Bearer token'}
        self.assertEqual(self.runs_once(*request, **options).json().keys(), {'id', 'item'})
        tokens.clear()
        self.assertEqual((self.send(*request, **options).status_code, items()), (401, ['tea']))
