"""What has gone back to the customer is never worked out from answers or events, but copied from Stripe."""

from typing import Any
from uuid import UUID

import idem
import stripe

from .settings import database
from .stripe_api import api, deadline_in
from .tables import Db, lock, query, rows

FAILED_REFUND = ('failed', 'canceled')
HARMLESS_DISPUTE = ('won', 'warning_needs_response', 'warning_under_review', 'warning_closed')


def copy_ledger(intent_id: str, deadline: float | None = None) -> None:
    """The one place that stores Stripe's refunds and disputes.  Of two copies, the one that began later stands."""
    deadline = deadline or deadline_in()
    charges = query('SELECT order_id, payment_id, now() FROM refundable WHERE intent = %s', intent_id)
    for order, payment_id, began in charges:
        params: Any = {'payment_intent': intent_id, 'limit': 100}
        refunds = list(api(deadline).v1.refunds.list(params).auto_paging_iter())
        disputes = list(api(deadline).v1.disputes.list(params).auto_paging_iter())
        with database.transaction() as db:
            lock(db, order)
            changed = db.execute(
                'UPDATE payment SET copied_at = %s WHERE payment_id = %s AND copied_at < %s', [began, payment_id, began]
            )
            if changed.rowcount:
                store_refunds(db, payment_id, refunds)
                store_totals(db, payment_id, refunds, disputes)


def store_refunds(db: Db, payment_id: UUID, refunds: list[stripe.Refund]) -> None:
    known = 'SELECT stripe_id, key FROM refund WHERE payment_id = %s AND stripe_id IS NOT NULL'
    key_of = dict(rows(db, known, payment_id))
    for each in reversed(refunds):  # the oldest first
        # A refund keeps the key that it first got, since staff can edit its metadata.
        named = each.metadata.to_dict().get('refund_key') if each.metadata else None
        key = key_of.setdefault(each.id, named if named and named not in key_of.values() else each.id)
        state = 'failed' if each.status in FAILED_REFUND else 'made'  # a pending one counts as made
        # If a person has closed the row without paying, a new state opens it again.
        changed = db.execute(
            'INSERT INTO refund AS known (payment_id, key, amount, state, stripe_id, stripe_code, created_at)'
            ' VALUES (%s, %s, %s, %s, %s, %s, to_timestamp(%s)) ON CONFLICT (payment_id, key) DO UPDATE'
            ' SET amount = excluded.amount, state = excluded.state, stripe_id = excluded.stripe_id,'
            '     stripe_code = excluded.stripe_code, created_at = excluded.created_at, changed_at = now(),'
            '     paid_otherwise = nullif(known.paid_otherwise, 0)'
            ' WHERE known.state <> excluded.state OR known.stripe_id IS NULL',
            [payment_id, key, each.amount, state, each.id, each.to_dict().get('failure_reason'), each.created],
        )
        if changed.rowcount:
            announce_refund(db, payment_id, key)


def store_totals(db: Db, payment_id: UUID, refunds: list[stripe.Refund], disputes: list[stripe.Dispute]) -> None:
    """Its event has neither the type nor the state of a payment's outcome, so no consumer fulfils the order again."""
    refunded = sum(each.amount for each in refunds if each.status not in FAILED_REFUND)
    disputed = sum(each.amount for each in disputes if holds_money(each))
    change = (
        "UPDATE payment SET state = CASE amount WHEN %s THEN 'refunded' ELSE 'succeeded' END,"
        ' refunded = %s, disputed = %s WHERE payment_id = %s AND (refunded, disputed) <> (%s, %s)'
        ' RETURNING order_id AS order, amount, currency, refunded, disputed'
    )
    for changed in rows(db, change, refunded, refunded, disputed, payment_id, refunded, disputed):
        idem.emit(db, 'payments', payment_id, 'payment-adjusted', changed._asdict(), aggregate_id=changed.order)


def holds_money(dispute: stripe.Dispute) -> bool:
    if dispute.status == 'prevented':  # it was either blocked, or resolved by paying the customer
        return bool(dispute.balance_transactions)
    return dispute.status not in HARMLESS_DISPUTE


def announce_refund(db: Db, payment_id: UUID, key: str) -> None:
    [changed] = rows(
        db,
        'SELECT order_id AS order, key, refund.amount, currency, refund.state, refund.stripe_code, paid_otherwise'
        ' FROM refund JOIN payment USING (payment_id) WHERE payment_id = %s AND key = %s',
        payment_id,
        key,
    )
    idem.emit(db, 'payments', payment_id, 'refund-changed', changed._asdict(), aggregate_id=changed.order)
