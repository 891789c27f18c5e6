"""A consumer for all tenants.  The header `tenant` of each event has the name of a schema."""

import json
from collections.abc import Callable

import idem
import idem.django
from django.db import transaction
from django.db.models import F
from django_tenants.utils import schema_context

from .models import Wallet


def tenant_of(message: idem.Message) -> str:
    tenant = message.header('tenant')
    if not tenant:
        raise ValueError('the event has no tenant')     # it becomes a dead letter
    return tenant.decode()


def loyalty_inbox(refresh_cache: Callable[[int], object]) -> idem.Inbox[idem.Connection]:
    """`refresh_cache(customer)` runs after the commit, and may read the tenant's tables."""

    # Don't use `db` for a tenant's tables: only statements through Django follow schema_context.
    def add_point(db: idem.Connection, message: idem.Message) -> None:
        tenant, customer = tenant_of(message), json.loads(message.value or b'')['customer']
        if type(customer) is not int:
            raise ValueError('customer is not an integer')

        def after_commit() -> None:
            with schema_context(tenant):    # the effect has left its own context by now
                refresh_cache(customer)

        with schema_context(tenant):
            if not Wallet.objects.filter(customer=customer).update(points=F('points') + 1):
                raise ValueError('the wallet was not found')
        transaction.on_commit(after_commit)

    return idem.Inbox('loyalty', idem.django.Database(), {'order-placed': add_point})
