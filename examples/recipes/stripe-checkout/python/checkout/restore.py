"""Brings a restored database up to date with Stripe, during the pause in which repeated events can be found."""

from uuid import UUID

import idem
import stripe

from .events import last_read, read_events
from .ledger import announce_refund
from .outcomes import CANNOT_CANCEL, Outcome, adopt_intent, cancel_intent, close, open_payments, payment_of, record
from .payments import ask, find_intent, pay, renewal
from .refunds import lock_charge, look_up_refund, refund
from .settings import NAMESPACE, database
from .stripe_api import api, deadline_in
from .tables import lock, query, require_amount, rows

CHARGED = ('succeeded', 'processing')


def reconcile_after_restore(operation: str) -> None:
    """idem's script lost-calls names an operation of the open calls.  Once that is idle, name 'lost-payments'."""
    match operation:
        case 'payment':
            pay.reconcile(ask_after_restore)
        case 'renewal':
            renewal.reconcile(ask_after_restore)
        case 'refund':
            refund.reconcile(lambda attempt: look_up_refund(attempt, deadline_in()))
        case 'lost-payments':
            find_lost_payments()
        case _:
            raise ValueError(f'{operation} is not an operation of the checkout, so reconcile it yourself')


def ask_after_restore(attempt: idem.Attempt) -> Outcome | None:
    """A backup can be older than the row's intent, so here a row without one may have been charged."""
    payment = payment_of(attempt.resource_id)
    intent_id = payment.intent
    if intent_id is None and (found := find_intent(attempt, payment, deadline_in())):
        intent_id = adopt_intent(attempt.resource_id, found)
    if payment.off_session and not (intent_id and is_decided(intent_id)):
        return None  # the renewal goes on after the resume
    return ask(attempt)


def is_decided(intent_id: str) -> bool:
    return api(deadline_in()).v1.payment_intents.retrieve(intent_id).status in CANNOT_CANCEL


def find_lost_payments() -> None:
    """A payment that began after the backup has no row, so its order could be paid again."""
    without_order = []
    intents = api(deadline_in()).v1.payment_intents.list({'created': {'gte': last_read()}, 'limit': 100})
    for intent in intents.auto_paging_iter():
        metadata = intent.metadata.to_dict()
        if metadata.get('namespace') != NAMESPACE:
            continue
        if known := query('SELECT payment_id, intent FROM payment WHERE call_key = %s', metadata['call_key']):
            if known[0].intent is None and intent.status in CHARGED:  # a renewal that was placed again just now
                adopt_intent(known[0].payment_id, intent)
                close(known[0].payment_id, 'no_answer')
            continue
        status = intent.status if intent.status in CANNOT_CANCEL else cancel_intent(intent.id, deadline_in())
        if status in CHARGED and not put_back(intent, UUID(metadata['order']), status):
            without_order.append(f'{intent.id} of order {metadata["order"]}')
    if without_order:
        raise LookupError(f'put back the orders of these charges, and run this again: {", ".join(without_order)}')
    for payment_id in open_payments("state IN ('requires_action', 'processing')"):
        close(payment_id, 'abandoned')
    read_events()


def put_back(intent: stripe.PaymentIntent, order: UUID, status: str) -> bool:
    """Returns False if the order is lost too."""
    for payment_id in open_payments('order_id = %s', order):  # the original had declined it, or there would be no other
        close(payment_id, 'replaced')
    with database.transaction() as db:
        if not (locked := lock(db, order)):
            return False
        if (locked.amount, locked.currency.lower()) != (intent.amount, intent.currency):
            change = 'UPDATE orders SET amount = %s, currency = %s WHERE order_id = %s'
            db.execute(change, [intent.amount, intent.currency, order])
        insert = (
            'INSERT INTO payment (payment_id, state, order_id, amount, currency,'
            '     call_key, intent, stripe_customer, payment_method, created_at)'
            " SELECT gen_random_uuid(), 'UNKNOWN', order_id, amount, currency, %s, %s, %s, %s, to_timestamp(%s)"
            ' FROM orders WHERE order_id = %s RETURNING payment_id'
        )
        card = intent.customer, intent.payment_method
        [(payment_id,)] = rows(db, insert, intent.metadata['call_key'], intent.id, *card, intent.created, order)
        record(db, payment_id, Outcome(status))
    return True


def close_refund_again(order: UUID, key: str, paid_otherwise: int = 0) -> None:
    """Repeats a close_refund that the restore has lost.  The person has paid already, whatever the rows now say."""
    require_amount(paid_otherwise)
    with database.transaction() as db:
        if not rows(db, 'SELECT idem_copy_reason() AS reason')[0].reason:
            raise RuntimeError('close_refund_again is only for a restored database, before idem_resume()')
        charge = lock_charge(db, order)
        if paid_otherwise:  # the refund's row may be lost too
            insert = "INSERT INTO refund (payment_id, key, amount, state) VALUES (%s, %s, %s, 'failed')"
            db.execute(f'{insert} ON CONFLICT DO NOTHING', [charge.payment_id, key, paid_otherwise])
        changed = db.execute(
            "UPDATE refund SET paid_otherwise = %s, state = CASE state WHEN 'due' THEN 'failed' ELSE state END"
            ' WHERE payment_id = %s AND key = %s',
            [paid_otherwise, charge.payment_id, key],
        )
        if changed.rowcount:
            announce_refund(db, charge.payment_id, key)
