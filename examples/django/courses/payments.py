"""What a payment writes.  The view, recovery and the status query all go through PAYMENT."""

from datetime import timedelta
from uuid import UUID

from django.conf import settings
from idem import Attempt, Call, Connection, Response, emit
from idem.django import Database

from . import bank
from .models import Payment


def describe(attempt: Attempt) -> dict[str, object]:
    """Leaves out the payment token."""
    return {'payment_id': str(attempt.resource_id), 'principal_id': attempt.principal,
            **{name: attempt.context[name] for name in ('offering_id', 'amount_cents', 'currency')}}


def prepare(db: Connection, attempt: Attempt) -> None:
    Payment.objects.create(call_id=attempt.call_id, **describe(attempt))


def respond(attempt: Attempt, verdict: bank.Verdict) -> Response:
    return Response.json(201 if verdict.state == 'AUTHORIZED' else 402, {**describe(attempt), 'state': verdict.state})


def settle(db: Connection, attempt: Attempt, verdict: bank.Verdict) -> None:
    Payment.objects.filter(pk=attempt.resource_id).update(state=verdict.state, acquirer_ref=verdict.reference)
    topic = f'payments.payment-{verdict.state.lower()}'
    event = {**describe(attempt), 'call_id': attempt.call_id}
    emit(db, topic, attempt.resource_id, topic, event, once_key=f'{topic}:{attempt.resource_id}')


def unknown(db: Connection, payment_id: UUID) -> None:
    Payment.objects.filter(pk=payment_id, state='PENDING').update(state='UNKNOWN')


# The window is also how late a first charge can be, and has to end well before the bank forgets the key.
WINDOW = min(timedelta(minutes=5), timedelta(hours=settings.BANK_DEDUP_HOURS) / 2)

PAYMENT: Call[bank.Verdict] = Call(
    Database(), 'payment', namespace=settings.IDEM_NAMESPACE,
    timeout=timedelta(seconds=10), dedup_window=WINDOW,
    prepare=prepare, send=bank.capture, respond=respond, settle=settle, unknown=unknown)
