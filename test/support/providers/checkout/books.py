"""What must hold once a world has come to rest: the shop's rows and events agree with Stripe's ledger."""

import hashlib
from itertools import pairwise
from types import SimpleNamespace

from database import column, sql
from ledger import FAILED_REFUND

CHARGED = ('succeeded', 'refunded')


def note(world, findings):
    world.wrong.update(finding for finding, holds in findings.items() if holds)


def check(world):
    payments = [SimpleNamespace(**row) for row in column('SELECT to_jsonb(payment) FROM payment ORDER BY created_at')]
    charges = {charge['id']: charge for charge in world.stripe.charges()}
    announced = column("SELECT event_type FROM idem.outbox WHERE payload ->> 'state' = 'succeeded'")
    found = column('SELECT count(*) FROM idem_find_events(%s::text)', world.order)
    note(world, {
        'two charges': len(charges) > 1,
        'a charge has no row': not set(charges) <= {payment.intent for payment in payments},
        'a charge was not announced exactly once': announced != ['payment-changed'] * len(charges),
        'idem_find_events misses an event': found != column('SELECT count(*) FROM idem.outbox'),
    })
    for payment in payments:
        if charge := charges.get(payment.intent):
            check_charge(world, payment, charge)
            check_refunds(world, charge)
        else:
            check_decline(world, payment)
        if 'restore' not in world.causes:  # it gives payments new ids, and loses refunds that were announced
            check_events(world, payment)
    check_total(world)
    for operation, state in sql("SELECT operation, state FROM idem.idempotency WHERE state <> 'COMPLETED'"):
        world.wrong.add(f'a {operation} stays {state}')
    refunds = sql('SELECT key, amount, state FROM refund')
    world.say(0, f'END: {len(charges)} charged, rows {world.payment_states()}, refunds {refunds}, owed {world.owed()}')


def check_total(world):
    for charge in world.stripe.charges():
        if world.stripe.refunded(charge['id']) + sum(world.paid_outside.values()) > charge['amount']:
            world.wrong.add('more than the charge went back')


def check_charge(world, payment, charge):
    refunded, price = world.stripe.refunded(charge['id']), (charge['amount'], charge['currency'])
    _, answer = world.told.get(payment.payment_id, (None, {}))
    note(world, {
        f'a charge has the row {payment.state}': payment.state not in CHARGED,
        'a charge was answered as declined': answer.get('state') == 'declined',
        'the order is paid at another price': sql('SELECT amount, currency FROM orders') != [price],
        'the state differs from the refunds': (payment.state == 'refunded') != (refunded == charge['amount']),
        'the tables differ from the ledger in refunds': payment.refunded != refunded,
        'the tables differ from the ledger in disputes': payment.disputed != world.stripe.disputed(charge['id']),
    })


def check_refunds(world, charge):
    refunds, owed, is_cancelled = world.stripe.refunds_of(charge['id']), world.owed(), world.is_cancelled()
    by_key = {each['metadata'].get('refund_key', each['id']): each for each in refunds}
    states = {key: 'failed' if each['status'] in FAILED_REFUND else 'made' for key, each in by_key.items()}
    in_ledger = {(key, each['id'], each['amount'], states[key]) for key, each in by_key.items()}
    in_tables = sql(
        "SELECT key, stripe_id, amount, state FROM refund WHERE stripe_id IS NOT NULL OR state IN ('made', 'due')"
    )

    def was_asked_for(key, amount):
        if key == 'order-cancelled':
            return is_cancelled
        return not key.startswith('part:') or world.parts[key.removeprefix('part:')] == amount

    kept = charge['amount'] - world.stripe.refunded(charge['id']) - sum(world.paid_outside.values())
    promised = {f'part:{key}' for key in world.accepted_parts} | set(by_key)
    forgotten = [key for key in promised if states.get(key) != 'made' and key not in owed | world.paid_outside]
    is_cancellation_short = is_cancelled and sum(owed.values()) < kept and not world.paid_outside
    note(world, {
        'the tables differ from the ledger in refunds': set(in_tables) != in_ledger,
        'a key was refunded twice': len(by_key) != len(refunds),
        'a refund was not asked for': not all(was_asked_for(key, each['amount']) for key, each in by_key.items()),
        'money is owed, and nobody is told': kept > 0 and (forgotten or is_cancellation_short),
        'a person is told, and nothing is kept': kept <= 0 and owed,
    })


def check_decline(world, payment):
    is_restored = 'restore' in world.causes  # it loses the reasons
    has_cause = {
        'card': payment.call_key in world.stripe.refused,
        'replaced': 'replaced' in world.causes,
        'order_cancelled': world.is_cancelled(),
        'cancelled_at_stripe': 'cancelled_at_stripe' in world.causes or 'pm_limit' in str(world.purchases),
        'invalid_request': world.stripe.has_refused_request,
    }
    is_true = has_cause | {'abandoned': not payment.off_session, 'no_answer': not payment.off_session}
    status, _ = world.told.get(payment.payment_id, (None, {}))
    is_blamed_on_stripe = payment.reason in ('invalid_request', 'cancelled_at_stripe')
    note(world, {
        f'a row stays {payment.state} without a charge': payment.state != 'declined',
        f'a decline has the false reason {payment.reason}': not is_true.get(payment.reason) and not is_restored,
        'a 402 comes without a refused card': status == 402 and not has_cause['card'],
        'a renewal is declined without a try': payment.off_session and not any(has_cause.values()),
        'a refused card has another reason': has_cause['card'] and is_blamed_on_stripe and not is_restored,
    })


def events_of(payment_id, event_type):
    return column(
        'SELECT payload FROM idem.outbox WHERE partition_key = %s AND event_type = %s ORDER BY seq',
        payment_id,
        event_type,
    )


def check_events(world, payment):
    """The last event of each type says what the tables say."""
    changes, adjustments, refund_changes = (
        events_of(payment.payment_id, kind) for kind in ('payment-changed', 'payment-adjusted', 'refund-changed')
    )
    price = {'order': world.order, 'amount': payment.amount, 'currency': payment.currency}
    state = 'succeeded' if payment.state in CHARGED else payment.state
    outcome = price | {'state': state, 'reason': payment.reason, 'stripe_code': payment.stripe_code}
    outcome['call_id'] = hashlib.sha256(payment.call_key.encode()).hexdigest()
    totals = [price | {'refunded': 0, 'disputed': 0}, *adjustments]
    refunds = column(
        "SELECT %s::jsonb || to_jsonb(refund) - '{payment_id, stripe_id, created_at, changed_at}'::text[]"
        ' FROM refund WHERE payment_id = %s',
        f'{{"order": "{world.order}", "currency": "{payment.currency}"}}',
        payment.payment_id,
    )
    note(world, {
        'the last outcome differs from the row': changes[-1:] != [outcome],
        'the last adjustment differs from the row': totals[-1]
        != price | {'refunded': payment.refunded, 'disputed': payment.disputed},
        "a refund's last event differs from its row": {each['key']: each for each in refund_changes}
        != {each['key']: each for each in refunds},
        'an event was emitted twice': any(one == other for each in (changes, totals) for one, other in pairwise(each)),
    })
