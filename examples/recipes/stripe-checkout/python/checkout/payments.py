"""Paying for an order: by a customer who waits for the answer, or by a worker that renews a subscription."""

import logging
from datetime import date, timedelta
from typing import Any
from uuid import UUID

import idem
import stripe

from .outcomes import Outcome, adopt_intent, keep_intent, outcome, payment_of, record, stop_payment, why_it_failed
from .settings import NAMESPACE, TIMEOUT, database
from .stripe_api import api, deadline_in, describe
from .tables import Db, lock, query, require_amount, require_id, rows

STATUS_OF_REASON = {
    'card': 402,  # only this one says anything about the card
    'replaced': 409,
    'order_cancelled': 409,
    'abandoned': 409,
    'cancelled_at_stripe': 409,
    'invalid_request': 424,
    'no_answer': 424,
}

log = logging.getLogger(__name__)


class NotPayable(Exception):
    """The order can't get a new payment.  The message is the code for the client."""


def prepare(db: Db, attempt: idem.Attempt) -> None:
    context = attempt.context
    order = lock(db, context['order'])
    if not order or order.state != 'placed':
        raise NotPayable('order_not_open')
    if order.amount != context['amount']:
        raise NotPayable('order_changed')
    if order.amount <= 0:
        raise NotPayable('nothing_to_pay')
    price = order.amount, order.currency
    card = context['stripe_customer'], context['payment_method'], context['off_session']
    inserted = db.execute(
        'INSERT INTO payment (state, payment_id, call_key, order_id, amount, currency,'
        '     stripe_customer, payment_method, off_session)'
        " VALUES ('PENDING', %s, %s, %s, %s, %s, %s, %s, %s) ON CONFLICT DO NOTHING",
        [attempt.resource_id, attempt.call_key, context['order'], *price, *card],
    )
    if not inserted.rowcount:
        raise NotPayable('order_has_payment')


def options(attempt: idem.Attempt, payment: Any, suffix: str = '') -> stripe.RequestOptions:
    """A renewal has no key, under which Stripe would replay an error.  Its one intent can only succeed once anyway."""
    return {} if payment.off_session else {'idempotency_key': attempt.call_key + suffix}


def find_intent(attempt: idem.Attempt, payment: Any, deadline: float) -> stripe.PaymentIntent | None:
    """The intent that the payment had before a restore or a failover lost it, if there is one."""
    params: stripe.params.PaymentIntentListParams = {'limit': 100}
    if payment.off_session:
        params['customer'] = attempt.context['stripe_customer']
    else:  # it was created within the call's window, and the clocks may differ by ten minutes
        params['created'] = {'gte': int(payment.created) - 600, 'lte': int(payment.created) + 900}
    intents = api(deadline).v1.payment_intents.list(params).auto_paging_iter()
    own = [intent for intent in intents if intent.metadata.to_dict().get('call_key') == attempt.call_key]
    # A renewal can have created several, but only one of them was ever confirmed or cancelled.
    used = [intent for intent in own if intent.status != 'requires_payment_method' or intent.last_payment_error]
    return (used or own)[0] if own else None


def create_intent(attempt: idem.Attempt, payment: Any, deadline: float) -> str:
    # After a restore, the billing job places lost renewals again, and no customer would notice that they were paid.
    if payment.off_session and (earlier := find_intent(attempt, payment, deadline)):
        return adopt_intent(attempt.resource_id, earlier)
    params: stripe.params.PaymentIntentCreateParams = {
        'amount': payment.amount,
        'currency': payment.currency.lower(),
        'allowed_payment_method_types': ['card'],
        'metadata': {'namespace': NAMESPACE, 'call_key': attempt.call_key, 'order': attempt.context['order']},
    }
    if stripe_customer := attempt.context['stripe_customer']:
        params['customer'] = stripe_customer
        if not payment.off_session:
            params['setup_future_usage'] = 'off_session'
    return api(deadline).v1.payment_intents.create(params, options(attempt, payment)).id


def confirm_intent(attempt: idem.Attempt, payment: Any, intent_id: str, deadline: float) -> str:
    params: stripe.params.PaymentIntentConfirmParams = {'payment_method': attempt.context['payment_method']}
    if payment.off_session:
        params['off_session'] = True
    else:
        params['use_stripe_sdk'] = True
    return api(deadline).v1.payment_intents.confirm(intent_id, params, options(attempt, payment, '-confirm')).status


def send(attempt: idem.Attempt, seconds: float) -> Outcome:
    payment_id, deadline = attempt.resource_id, deadline_in(seconds)
    payment = payment_of(payment_id)
    if payment.reason:  # somebody has begun to stop it
        return outcome(payment_id, deadline, payment.reason)
    try:
        if intent_id := keep_intent(payment_id, payment.intent or create_intent(attempt, payment, deadline)):
            status = confirm_intent(attempt, payment, intent_id, deadline)
            if status in ('succeeded', 'processing', 'requires_action'):
                return Outcome(status)
    except (stripe.CardError, stripe.InvalidRequestError, stripe.APIError) as error:
        log.warning('payment %s: %s', payment_id, describe(error))
        reason, stripe_code = why_it_failed(error.error.to_dict() if error.error else {})
        # idem repeats the call after these two, as after a 429 or a timeout.  A 409 means that it is still running.
        if error.http_status == 409 or (payment.off_session and reason == 'no_answer'):
            raise
        # An error is no outcome, since this attempt or an earlier one may have charged.
        return outcome(payment_id, deadline, reason, stripe_code)
    return outcome(payment_id, deadline, 'cancelled_at_stripe')


def respond(attempt: idem.Attempt, result: Outcome) -> idem.Response:
    status = STATUS_OF_REASON[result.reason] if result.reason else 201
    return idem.Response.json(status, {'payment': attempt.resource_id, **result._asdict()})


def settle(db: Db, attempt: idem.Attempt, result: Outcome) -> None:
    record(db, attempt.resource_id, result)


def unknown(db: Db, payment_id: UUID) -> None:
    db.execute("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = %s AND state = 'PENDING'", [payment_id])


def ask(attempt: idem.Attempt) -> Outcome:
    return outcome(attempt.resource_id, deadline_in(), 'no_answer')


pay = idem.Call(
    database,
    'payment',
    namespace=NAMESPACE,
    timeout=TIMEOUT,
    dedup_window=timedelta(minutes=5),
    prepare=prepare,
    send=send,
    respond=respond,
    settle=settle,
    unknown=unknown,
)

# A repeat is safe at any time, so the window only says when a renewal is given up.
renewal = idem.Call(
    database,
    'renewal',
    namespace=NAMESPACE,
    timeout=TIMEOUT,
    dedup_window=timedelta(days=30),
    prepare=prepare,
    send=send,
    respond=respond,
    settle=settle,
)


def checkout(
    customer: int,
    key: str | None,
    body: bytes,
    order: UUID,
    amount: int,
    payment_method: str,
    stripe_customer: str | None = None,
) -> idem.Response:
    """Pays for an order, if it costs the amount that the customer has seen.  With `stripe_customer`, it saves the card.

    The order and the body, which names the payment method, identify a retry.
    """
    require_amount(amount)
    card = {'payment_method': payment_method, 'stripe_customer': stripe_customer, 'off_session': False}
    context, path = {'order': order, 'amount': amount, **card}, f'/orders/{order}/payments'
    try:
        return pay.run(customer, key, body, context, path=path)
    except NotPayable as refusal:
        # Only an unused key gets here, as after a reload.  It takes the place of the order's open payment.
        if str(refusal) == 'order_has_payment':
            stop_payment(order)
    try:
        return pay.run(customer, key, body, context, path=path)
    except NotPayable as refusal:
        return idem.Response.json(409, {'code': str(refusal)})


def client_secret(payment_id: UUID) -> str | None:
    """What Stripe.js needs for 3-D Secure, or None if that is over.  It is fetched, since it must not be stored."""
    found = query("SELECT intent FROM payment WHERE payment_id = %s AND state = 'requires_action'", payment_id)
    return api(deadline_in()).v1.payment_intents.retrieve(found[0].intent).client_secret if found else None


def renew(
    customer: int,
    subscription: str,
    period: date,
    amount: int,
    currency: str,
    stripe_customer: str,
    payment_method: str,
) -> UUID:
    """Places the order for a subscription's period, and has a worker pay it with a saved card.  Returns the order.

    `subscription` is the id of one customer's subscription, and `period` the first day that the order pays for.  A
    repeat changes nothing.  Raises NotPayable if the amount is not above zero.
    """
    require_id(subscription, 'subscription')
    require_amount(amount)
    with database.transaction() as db:
        # The id is the same for each run of the billing job, and after a restore.
        [(order,)] = rows(db, "SELECT md5(%s || to_char(%s::date, ':YYYY-MM-DD'))::uuid", subscription, period)
        inserted = db.execute(
            'INSERT INTO orders (order_id, customer, amount, currency, subscription, period)'
            ' VALUES (%s, %s, %s, %s, %s, %s) ON CONFLICT (order_id) DO NOTHING',
            [order, customer, amount, currency, subscription, period],
        )
        if inserted.rowcount:
            schedule_renewal(db, order, 'first', stripe_customer, payment_method)
        elif not rows(db, 'SELECT 1 AS found FROM orders WHERE order_id = %s AND customer = %s', order, customer):
            raise ValueError("the subscription is another customer's: pass the id of a subscription, not of a plan")
    return UUID(str(order))


def retry_renewal(order: UUID, key: str, stripe_customer: str, payment_method: str) -> None:
    """Has a worker try a declined order again with a saved card, once for each key.  Raises NotPayable."""
    require_id(key, 'key')
    with database.transaction() as db:
        schedule_renewal(db, order, f'retry:{key}', stripe_customer, payment_method)


def schedule_renewal(db: Db, order: UUID, key: str, stripe_customer: str, payment_method: str) -> None:
    require_id(stripe_customer, 'stripe_customer')
    require_id(payment_method, 'payment_method')
    if not (locked := lock(db, order)):
        raise NotPayable('order_not_open')
    card = {'payment_method': payment_method, 'stripe_customer': stripe_customer, 'off_session': True}
    renewal.schedule(db, 'system:renewal', f'{order}:{key}', context={'order': order, 'amount': locked.amount, **card})
