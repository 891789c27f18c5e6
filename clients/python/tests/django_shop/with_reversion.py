"""The guide's recipe for django-reversion.  Only ./test/run django_reversion runs it, and has that library."""

import idem.django
import reversion
from django.contrib.auth.decorators import login_required
from django.test import TransactionTestCase
from django.urls import include, path
from django.utils.decorators import method_decorator
from reversion.models import Version
from listings import run_listing

from django_shop import handlers, views
from django_shop.models import Order
from django_shop.support import Customer, is_replay, items, place


def recipe(status):
    names = {'idem': idem, 'login_required': login_required, 'create_order': lambda request: place(status=status)}
    return run_listing('docs/existing-django-service.md', 'django-reversion', __name__=__name__, **names)


reversion.register(Order)
shop = recipe(201)
Revisions = shop.Revisions


class AuditTrail(Customer, TransactionTestCase):
    def post_twice(self, view, route='orders', middleware=f'{__name__}.Revisions'):
        """Returns whether the second request was replayed, the orders, and the author of each version."""
        with self.modify_settings(MIDDLEWARE={'append': middleware}), self.assertNoLogs('idem'):
            _, retry = (self.send(include([path(route, view)]), url=f'/{route}') for _ in range(2))
        return is_replay(retry), items(), list(Version.objects.values_list('revision__user', flat=True))

    def test_unchanged_middleware_fails(self):
        with self.assertRaisesRegex(idem.Misuse, 'already open.*"django-reversion"'):
            self.post_twice(views.required, middleware='reversion.middleware.RevisionMiddleware')

    def test_skipping_alone_loses_the_version(self):
        self.assertEqual(self.post_twice(views.required), (True, ['tea'], []))

    def test_recipe(self):
        self.assertEqual(self.post_twice(shop.place_order), (True, ['tea'], [1]))

    def test_recipe_on_a_class(self):
        wrapped = handlers.rest(handlers.nothing)(lambda method: idem.django.idempotent('order', method=method))
        orders = method_decorator(shop.create_revision(), name='post')(wrapped)
        self.assertEqual(self.post_twice(orders.as_view()), (True, ['tea'], [1]))

    def test_rollback_leaves_no_version(self):
        self.assertEqual(self.post_twice(recipe(503).place_order), (False, [], []))

    def test_other_path_keeps_its_versions_despite_a_key(self):
        self.assertEqual(self.post_twice(views.place, 'gifts'), (False, ['tea', 'tea'], [1, 1]))
