"""A payment for all tenants, such as a top-up, where each key is a payment of its own.

The member `tenant` of each call's context has the name of a schema.
"""

import logging
import os
from collections.abc import Callable
from datetime import timedelta
from uuid import UUID

import idem
import idem.django
from django_tenants.utils import schema_context
from tenancy.models import CallTenant

from .models import Payment


# Don't use `db` for a tenant's tables: only statements through Django follow schema_context.
def prepare(db: idem.Connection, attempt: idem.Attempt) -> None:
    tenant = attempt.context['tenant']
    CallTenant.objects.create(resource_id=attempt.resource_id, tenant=tenant)
    with schema_context(tenant):
        Payment.objects.create(payment_id=attempt.resource_id, state='PENDING')


def settle(db: idem.Connection, attempt: idem.Attempt, state: str) -> None:
    payment_id, changed = attempt.resource_id, 0
    if call := CallTenant.objects.filter(resource_id=payment_id).first():
        with schema_context(call.tenant):
            changed = Payment.objects.filter(payment_id=payment_id).update(state=state)
    if not changed:     # an exception would lose the provider's answer
        logging.error('payment %s is %s, but its row was not found', payment_id, state)


def unknown(db: idem.Connection, payment_id: UUID) -> None:
    if call := CallTenant.objects.filter(resource_id=payment_id).first():
        with schema_context(call.tenant):
            Payment.objects.filter(payment_id=payment_id, state='PENDING').update(state='UNKNOWN')


def payment_call(send: Callable[[idem.Attempt, float], str | None]) -> idem.Call[str]:
    """`send(attempt, seconds)` calls the provider, and returns a state such as 'PAID', or None for no answer."""
    return idem.Call(
        idem.django.Database(), 'payment', namespace=os.environ['IDEM_NAMESPACE'],
        timeout=timedelta(seconds=30), dedup_window=timedelta(hours=1),
        prepare=prepare, send=send, settle=settle, unknown=unknown,
        respond=lambda attempt, state: idem.Response.json(201 if state == 'PAID' else 402, {'state': state}))
