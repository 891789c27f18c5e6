"""A refund is a row with a key and an amount before it is a call.  One that does not go through reaches a person."""

import logging
from datetime import timedelta
from typing import Any, NamedTuple
from uuid import UUID

import idem
import stripe

from .ledger import announce_refund, copy_ledger
from .settings import NAMESPACE, TIMEOUT, database
from .stripe_api import api, code_of, deadline_in, describe
from .tables import Db, lock, query, require_amount, require_id, rows

log = logging.getLogger(__name__)


class NotRefundable(Exception):
    """Nothing was cancelled, refunded or closed.  The message is the code for the client."""


class RefundOutcome(NamedTuple):
    state: str
    stripe_code: str | None = None


def refund_if_cancelled(db: Db, order: UUID) -> None:
    if (locked := lock(db, order)) and locked.state == 'cancelled':
        for charge in rows(db, 'SELECT * FROM refundable WHERE order_id = %s AND rest > 0', order):
            owe(db, charge, 'order-cancelled', charge.rest)


def refund_part(order: UUID, key: str, amount: int) -> None:
    """Has a worker refund the amount, once for each order and key.  Raises NotRefundable."""
    require_amount(amount)
    require_id(key, 'key')
    key = f'part:{key}'
    with database.transaction() as db:
        charge = lock_charge(db, order)
        earlier = rows(db, 'SELECT amount FROM refund WHERE payment_id = %s AND key = %s', charge.payment_id, key)
        if earlier and earlier[0].amount != amount:
            raise NotRefundable('key_has_other_amount')
        if not earlier and not 0 < amount <= charge.rest:
            raise NotRefundable('amount_out_of_range')
        owe(db, charge, key, amount)


def close_refund(order: UUID, key: str, paid_otherwise: int = 0) -> None:
    """Closes a row of refund_for_a_person.  To pay outside Stripe, call it first, and pay only if it does not raise."""
    require_amount(paid_otherwise)
    for (intent_id,) in query('SELECT intent FROM refundable WHERE order_id = %s', order):
        copy_ledger(intent_id)  # the money may have gone back meanwhile
    with database.transaction() as db:
        charge = lock_charge(db, order)
        found = rows(db, 'SELECT owed FROM refund_for_a_person WHERE order_id = %s AND key = %s', order, key)
        if not found:
            raise NotRefundable('not_owed')
        if not 0 <= paid_otherwise <= found[0].owed:
            raise NotRefundable('amount_out_of_range')
        if paid_otherwise > max(charge.rest - charge.disputed, 0):  # the customer's bank has taken it back
            raise NotRefundable('disputed')
        db.execute(
            'UPDATE refund SET paid_otherwise = %s WHERE payment_id = %s AND key = %s',
            [paid_otherwise, charge.payment_id, key],
        )
        announce_refund(db, charge.payment_id, key)


def lock_charge(db: Db, order: UUID) -> Any:
    lock(db, order)
    if charges := rows(db, 'SELECT * FROM refundable WHERE order_id = %s', order):
        return charges[0]
    raise NotRefundable('order_not_paid')


def owe(db: Db, charge: Any, key: str, amount: int) -> None:
    """The row outlasts idem's record of the call, so a key is used once for ever."""
    inserted = db.execute(
        "INSERT INTO refund (payment_id, key, amount, state) VALUES (%s, %s, %s, 'due') ON CONFLICT DO NOTHING",
        [charge.payment_id, key, amount],
    )
    if inserted.rowcount:
        announce_refund(db, charge.payment_id, key)
        ids = {'order': charge.order_id, 'payment': charge.payment_id, 'intent': charge.intent}
        refund.schedule(db, 'system:refund', f'{charge.intent}:{key}', context={**ids, 'key': key, 'amount': amount})


def look_up_refund(attempt: idem.Attempt, deadline: float) -> RefundOutcome | None:
    """None if Stripe does not have it."""
    payment_id, key = attempt.context['payment'], attempt.context['key']
    copy_ledger(attempt.context['intent'], deadline)
    [(state,)] = query('SELECT state FROM refund WHERE payment_id = %s AND key = %s', payment_id, key)
    return None if state == 'due' else RefundOutcome(state)


def send_refund(attempt: idem.Attempt, seconds: float) -> RefundOutcome | None:
    intent_id, key, deadline = attempt.context['intent'], attempt.context['key'], deadline_in(seconds)
    if found := look_up_refund(attempt, deadline):  # after a restore, Stripe may have it and no longer its key
        return found
    # Somebody may have refunded by hand meanwhile.  A cancelled order then gets what is left, and a part is refused.
    [(rest,)] = query('SELECT rest FROM refundable WHERE intent = %s', intent_id)
    amount = attempt.context['amount'] + min(rest, 0)
    if amount <= 0 or (rest < 0 and key != 'order-cancelled'):
        return RefundOutcome('failed', 'amount_too_large')
    try:
        api(deadline).v1.refunds.create(
            {'payment_intent': intent_id, 'amount': amount, 'metadata': {'refund_key': key}},
            {'idempotency_key': attempt.call_key},
        )
    except (stripe.CardError, stripe.InvalidRequestError) as error:
        log.warning('refund of %s: %s', intent_id, describe(error))
        return RefundOutcome('failed', code_of(error))
    return look_up_refund(attempt, deadline)


def ask_refund(attempt: idem.Attempt) -> RefundOutcome:
    """For the worker, once the window is over.  A repeat could refund twice by then, so a person takes over."""
    return look_up_refund(attempt, deadline_in()) or RefundOutcome('unknown')


def settle_refund(db: Db, attempt: idem.Attempt, result: RefundOutcome) -> None:
    """Hands a refund that Stripe does not have to a person.  If it turns up after all, copy_ledger corrects the row."""
    payment_id, key = attempt.context['payment'], attempt.context['key']
    lock(db, attempt.context['order'])
    changed = db.execute(
        'UPDATE refund SET state = %s, stripe_code = %s, changed_at = now()'
        " WHERE payment_id = %s AND key = %s AND state = 'due'",
        [*result, payment_id, key],
    )
    if changed.rowcount:
        announce_refund(db, payment_id, key)


refund = idem.Call(
    database,
    'refund',
    namespace=NAMESPACE,
    timeout=TIMEOUT,
    dedup_window=timedelta(hours=23),  # Stripe keeps a key for 24
    send=send_refund,
    settle=settle_refund,
)
