"""The recipe examples/recipes/django-tenants.  test_tenants.py runs this file on an empty database."""

from contextlib import contextmanager, nullcontext
from types import SimpleNamespace

import django
import idem.django
import pytest
from django.apps import apps
from django.core.management import call_command
from django.db import connection, transaction
from django.http import HttpResponse
from django.test import RequestFactory
from django_tenants.middleware.main import TenantMainMiddleware
from django_tenants.utils import schema_context
from listings import run_listing
from support import sql
from tenants import PAGE, TENANTS, SchemaCases, Shop, both, order_placed

RECIPE = 'examples/recipes/django-tenants/README.md'
ADD_POINT = 'UPDATE wallets SET points = points + 1'


@pytest.fixture(scope='module')
def installed():
    """Migrates public and both tenants, and gives the models."""
    django.setup()
    models = SimpleNamespace(**{model.__name__: model for model in apps.get_models()})
    call_command('migrate_schemas', shared=True)
    with connection.schema_editor() as editor:
        editor.create_model(models.Tenant)
        editor.create_model(models.Domain)
    for tenant in TENANTS:
        models.Domain.objects.create(domain=tenant, tenant=models.Tenant.objects.create(schema_name=tenant))
    schemas = sql("SELECT DISTINCT pronamespace::regnamespace::text FROM pg_proc WHERE proname = 'idem_schedule'")
    assert schemas == [('public',)]
    sql('SELECT idem.mark_for_tests()')
    return models


class TestDjangoTenants(SchemaCases):
    @pytest.fixture
    def shop(self, installed, monkeypatch):
        from billing.loyalty import tenant_of  # it needs django.setup()

        def refresh_cache(customer):
            cache[connection.schema_name] = installed.Wallet.objects.get(customer=customer).points

        cache = {}
        # The manual's listing supplies top_up and pay_later.  The recipe replaces its call.
        shop = Shop('Calls', idem=idem, database=idem.django.Database())
        recipe = run_listing(RECIPE, 'Use it', refresh_cache=refresh_cache, send=shop.send)
        vars(shop).update(pay=recipe.pay, inbox=recipe.inbox, tenant_of=tenant_of, cache=cache, monkeypatch=monkeypatch)
        yield shop
        connection.set_schema_to_public()
        connection.close()

    @contextmanager
    def transaction(self, shop):
        with transaction.atomic():
            yield connection

    def forget_tenant(self, shop):
        shop.monkeypatch.setattr('billing.payments.schema_context', nullcontext)

    def test_request(self):
        def create_order(_):
            connection.cursor().execute('INSERT INTO orders VALUES (gen_random_uuid(), 42)')
            return HttpResponse(connection.schema_name, status=201)

        names = {'idem': idem, 'login_required': lambda view: view, 'create_order': create_order}
        view = run_listing(PAGE, 'Put the tenant into each principal', **names).place_order
        for tenant in TENANTS * 2:
            headers = {'Host': tenant, 'Idempotency-Key': 'key'}
            request = RequestFactory().post('/orders', {}, 'application/json', headers=headers)
            request.user = SimpleNamespace(pk=42)
            assert TenantMainMiddleware(view)(request).content.decode() == tenant
        connection.set_schema_to_public()
        assert self.rows('orders', 'customer') == both(42)

    def test_commit_hooks_of_a_mixed_batch(self, shop):
        shop.inbox.handle_batch(map(order_placed, ['north', 'south', 'north']))
        assert shop.cache == {'north': 2, 'south': 1}

    def test_commit_hook_does_not_inherit_the_context(self, shop):
        def effect(db, message):
            with schema_context(shop.tenant_of(message)):
                transaction.on_commit(lambda: schemas.append(connection.schema_name))

        schemas = []
        idem.Inbox('loyalty', shop.database, effect).handle(order_placed('north'))
        assert schemas == ['public']

    @pytest.mark.parametrize(('through', 'points'), [('django', both(1)), ('db', [('north', 2), ('south', 0)])])
    def test_only_a_statement_through_django_follows_the_context(self, shop, through, points):
        def effect(db, message):
            tenant = shop.tenant_of(message)
            with schema_context(tenant):
                (db if (tenant, through) == ('south', 'db') else connection.cursor()).execute(ADD_POINT)

        outcomes = idem.Inbox('loyalty', shop.database, effect).handle_batch(map(order_placed, TENANTS))
        assert outcomes == ['applied', 'applied']
        assert self.rows('wallets', 'points') == points
