"""Stripe's events come late, twice, in any order or not at all.  So each only prompts a look at Stripe."""

import json
import logging
import os
from typing import Any

import stripe

from .ledger import copy_ledger
from .outcomes import close, is_copy, open_payments, try_to_close, why_it_failed
from .stripe_api import api, deadline_in, describe
from .tables import query

PAYMENT_EVENTS = ['payment_intent.succeeded', 'payment_intent.payment_failed', 'payment_intent.canceled']
LEDGER_EVENTS = [
    'refund.created',
    'refund.updated',
    'refund.failed',
    'charge.dispute.created',
    'charge.dispute.updated',
    'charge.dispute.closed',
    'charge.dispute.funds_withdrawn',
    'charge.dispute.funds_reinstated',
]

log = logging.getLogger(__name__)


def receive(body: bytes, signature: str) -> None:
    """Takes a webhook.  It reads only what is the same in each version of Stripe's API."""
    secret = os.environ['STRIPE_WEBHOOK_SECRET']
    stripe.WebhookSignature.verify_header(body, signature, secret, stripe.Webhook.DEFAULT_TOLERANCE)
    event = json.loads(body)
    if event['object'] != 'event':
        events = ', '.join(PAYMENT_EVENTS + LEDGER_EVENTS)
        raise ValueError(f'this is a thin event: subscribe the webhook to the snapshot events {events}')
    if event['type'] in PAYMENT_EVENTS:
        follow_intent(event['data']['object'])
    elif event['type'] in LEDGER_EVENTS:
        follow_charge(event['data']['object'].get('payment_intent'))


def follow_intent(intent: dict[str, Any]) -> None:
    error = intent.get('last_payment_error')
    reason, stripe_code = why_it_failed(error) if error else ('cancelled_at_stripe', None)
    for payment_id in open_payments('intent = %s', intent['id']):
        close(payment_id, reason, stripe_code)
    # The whole design assumes that this never happens, and the customer may have paid again.
    is_declined = "SELECT payment_id FROM payment WHERE call_key = %s AND state = 'declined'"
    if intent['status'] == 'succeeded' and query(is_declined, intent['metadata'].get('call_key')):
        raise RuntimeError(f"{intent['id']} has succeeded, but its payment is declined: refund it in the Dashboard")


def follow_charge(intent_id: str | None) -> None:
    if intent_id:
        for payment_id in open_payments('intent = %s', intent_id):  # the news of a refund can overtake its charge's
            close(payment_id, 'cancelled_at_stripe')
        copy_ledger(intent_id)


def close_abandoned() -> None:
    """The sweep, for customers who have left during 3-D Secure and for lost webhooks."""
    if is_copy():
        return  # the recovery needs read_until as the backup has it
    is_abandoned = "created_at < now() - interval '1 hour' AND NOT (off_session AND state = 'PENDING')"
    try_to_close(open_payments(is_abandoned), 'abandoned')  # a renewal waits for its worker
    read_events()


def last_read() -> int:
    """In seconds since 1970.  It goes back a little, since the clocks may differ, and an event may be listed late."""
    [(seconds,)] = query("SELECT extract(epoch FROM read_until - interval '15 minutes') FROM stripe_events")
    return int(seconds)


def read_events() -> None:
    [(now,)] = query('SELECT now()')
    events = api(deadline_in()).v1.events.list({'types': LEDGER_EVENTS, 'created': {'gte': last_read()}, 'limit': 100})
    intents = [event.data.object.to_dict().get('payment_intent') for event in events.auto_paging_iter()]
    errors = []
    for intent_id in dict.fromkeys(intents):
        try:
            follow_charge(intent_id)
        except stripe.StripeError as error:  # it must not hold up the other charges
            log.warning('the refunds and disputes of %s are not copied: %s', intent_id, describe(error))
            errors.append(error)
    if errors:
        raise errors[0]
    query('UPDATE stripe_events SET read_until = %s WHERE read_until < %s', now, now)
