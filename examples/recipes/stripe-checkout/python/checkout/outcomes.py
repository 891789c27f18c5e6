"""What has become of a payment.

A payment's row has the id of its intent before that is confirmed.  So any doubt about a payment ends in the same way:
`outcome` looks at the intent, and cancels it unless it is too late.
"""

import logging
from typing import Any, NamedTuple, cast
from uuid import UUID

import idem
import stripe

from .refunds import NotRefundable, refund_if_cancelled
from .settings import database
from .stripe_api import api, deadline_in, describe
from .tables import Db, lock, query, rows

IS_OPEN = "state IN ('PENDING', 'UNKNOWN', 'requires_action', 'processing')"
CANNOT_CANCEL = ('succeeded', 'processing', 'canceled')

log = logging.getLogger(__name__)


class Outcome(NamedTuple):
    state: str
    reason: str | None = None  # only a declined payment has one
    stripe_code: str | None = None


def payment_of(payment_id: UUID) -> Any:
    columns = 'intent, amount, currency, off_session, reason, stripe_code, extract(epoch FROM created_at) AS created'
    return query(f'SELECT {columns} FROM payment WHERE payment_id = %s', payment_id)[0]


def order_of(db: Db, payment_id: UUID) -> UUID:
    [(order,)] = rows(db, 'SELECT order_id FROM payment WHERE payment_id = %s', payment_id)
    return cast(UUID, order)


def keep_intent(payment_id: UUID, intent_id: str) -> str:
    """The first caller wins.  Returns the payment's intent, or '' if it will never have one."""
    with database.transaction() as db:
        # If a crash or a failover lost this commit, the payment would be declined although it was charged.
        db.execute(
            "SELECT set_config('synchronous_commit', 'on', true)"
            " WHERE current_setting('synchronous_commit') IN ('off', 'local')"
        )
        [(kept,)] = db.execute(
            'UPDATE payment SET intent = coalesce(intent, %s) WHERE payment_id = %s RETURNING intent',
            [intent_id, payment_id],
        )
    return str(kept)


def adopt_intent(payment_id: UUID, intent: stripe.PaymentIntent) -> str:
    """As keep_intent, for an intent from before a restore.  A renewal may have been placed again at another price."""
    with database.transaction() as db:
        lock(db, order_of(db, payment_id))
        db.execute(
            'WITH changed AS ('
            '    UPDATE payment SET amount = %(amount)s, currency = %(currency)s WHERE payment_id = %(payment)s'
            '    AND intent IS NULL AND (amount, lower(currency)) <> (%(amount)s, %(currency)s) RETURNING order_id)'
            ' UPDATE orders SET amount = %(amount)s, currency = %(currency)s WHERE order_id IN (TABLE changed)',
            {'payment': payment_id, 'amount': intent.amount, 'currency': intent.currency},
        )
    return keep_intent(payment_id, intent.id)


def keep_reason(payment_id: UUID, reason: str, stripe_code: str | None) -> None:
    """The first reason wins, and only the card's replaces it."""
    with database.transaction() as db:
        db.execute(
            f'UPDATE payment SET reason = %s, stripe_code = %s WHERE payment_id = %s AND {IS_OPEN}'
            " AND (reason IS NULL OR %s = 'card')",
            [reason, stripe_code, payment_id, reason],
        )


def why_it_failed(error: dict[str, Any]) -> tuple[str, str | None]:
    """The reason and the code for an error object of Stripe, from an answer or from an intent's last_payment_error."""
    code = error.get('code')
    # Other decline codes are left out, since the customer sees this one, and must not read `stolen_card`.
    if error.get('decline_code') == 'authentication_required':
        return 'card', 'authentication_required'
    if error.get('type') == 'card_error' or code == 'payment_intent_authentication_failure':
        return 'card', code
    if code == 'payment_intent_unexpected_state':
        return 'cancelled_at_stripe', code
    return ('invalid_request' if error.get('type') == 'invalid_request_error' else 'no_answer'), code


def outcome(payment_id: UUID, deadline: float, reason: str, stripe_code: str | None = None) -> Outcome:
    """Stops the payment unless it is too late.  After 'declined', nothing can charge it."""
    keep_reason(payment_id, reason, stripe_code)  # first, so that whoever finds the payment stopped also finds why
    if intent_id := keep_intent(payment_id, ''):  # this bars a `send` that is still creating its intent
        intent = api(deadline).v1.payment_intents.retrieve(intent_id)
        if intent.last_payment_error:  # cancelling clears it
            keep_reason(payment_id, *why_it_failed(intent.last_payment_error.to_dict()))
        # Even an intent that has failed is cancelled, since a browser that has its secret could confirm it again.
        status = intent.status if intent.status in CANNOT_CANCEL else cancel_intent(intent_id, deadline)
        if status != 'canceled':
            return Outcome(status)
    payment = payment_of(payment_id)
    return Outcome('declined', payment.reason or reason, payment.stripe_code)


def cancel_intent(intent_id: str, deadline: float) -> str:
    """Returns its status.  It may have succeeded meanwhile, or the webhook of a decline may have cancelled it first."""
    try:
        return api(deadline).v1.payment_intents.cancel(intent_id).status
    except stripe.InvalidRequestError:
        status = api(deadline).v1.payment_intents.retrieve(intent_id).status
        if status not in CANNOT_CANCEL:
            raise
        return status


def record(db: Db, payment_id: UUID, result: Outcome) -> None:
    """The one place that stores and announces an outcome.  A late or repeated one changes nothing."""
    order = order_of(db, payment_id)
    lock(db, order)  # or this and cancel_order could each miss the other's commit, and neither would refund
    # A payment that waits for its customer keeps the reason of whoever is stopping it.
    change = (
        'UPDATE payment SET state = %s,'
        "     reason = CASE %s WHEN 'requires_action' THEN reason ELSE %s END, stripe_code = %s"
        f' WHERE payment_id = %s AND {IS_OPEN} AND state <> %s'
        ' RETURNING order_id AS order, state, reason, stripe_code, amount, currency,'
        "     encode(sha256(convert_to(call_key, 'UTF8')), 'hex') AS call_id"
    )
    for changed in rows(db, change, result.state, *result, payment_id, result.state):
        idem.emit(db, 'payments', payment_id, 'payment-changed', changed._asdict(), aggregate_id=order)
        refund_if_cancelled(db, order)


def open_payments(condition: str, *values: object) -> list[UUID]:
    found = query(f'SELECT payment_id FROM payment WHERE {IS_OPEN} AND {condition}', *values)
    return [each.payment_id for each in found]


def close(payment_id: UUID, reason: str, stripe_code: str | None = None) -> None:
    result = outcome(payment_id, deadline_in(), reason, stripe_code)
    with database.transaction() as db:
        record(db, payment_id, result)


def is_copy() -> bool:
    """In a restored or cloned database, a row may lack the intent that the original has charged, or is charging."""
    [(reason,)] = query('SELECT idem_copy_reason()')
    if reason:
        log.warning('this database is a copy (%s), so the checkout stops no payment until idem_resume()', reason)
    return bool(reason)


def try_to_close(payments: list[UUID], reason: str) -> None:
    """A payment that can't be closed now is left to the webhook, to a worker or to close_abandoned."""
    if not payments or is_copy():
        return
    for payment_id in payments:
        try:
            close(payment_id, reason)
        except stripe.StripeError as error:
            log.warning('payment %s stays open: %s', payment_id, describe(error))


def stop_payment(order: UUID) -> None:
    """Declines the order's open payment if that is still possible, so that the order can get another price."""
    try_to_close(open_payments('order_id = %s', order), 'replaced')


def cancel_order(order: UUID) -> None:
    """Cancels the order, also while its payment is open.  If that is charged, now or later, it gets refunded."""
    with database.transaction() as db:
        changed = db.execute("UPDATE orders SET state = 'cancelled' WHERE order_id = %s AND state = 'placed'", [order])
        if changed.rowcount:
            idem.emit(db, 'shop.orders', order, 'order-cancelled', {'order': order})
        elif not rows(db, "SELECT order_id FROM orders WHERE order_id = %s AND state = 'cancelled'", order):
            raise NotRefundable('order_not_cancellable')
        refund_if_cancelled(db, order)
        # With a reason, no worker charges the payment, even if this process gets no further.
        stop = f"UPDATE payment SET reason = 'order_cancelled' WHERE order_id = %s AND {IS_OPEN} AND reason IS NULL"
        db.execute(stop, [order])
    try_to_close(open_payments('order_id = %s', order), 'order_cancelled')  # only to spare a charge and its refund
