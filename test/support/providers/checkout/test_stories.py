"""Fixed stories, for each of the recipe's languages.  Many are too rare for the random walk to find.

Each is checked against the ledger as a walk is, and must also give exactly its answers and rows.
"""

import pytest
from database import sql
from ledger import DAY
from steps import HOURS, PAST_BACKOFF, PAST_LEASE, PAST_WINDOW, Step

PAID, DECLINED, AUTHENTICATE = '201 succeeded', '402 card', '201 requires_action'
NO_ANSWER, HAS_PAYMENT, INVALID = '503 operation_in_progress', '409 order_has_payment', '424 invalid_request'
CANCEL, RETRY, RECOVER, APPROVE = Step('cancel'), Step('retry'), Step('recover'), Step('approve')
REFUND, RENEW, SWEEP, BACK_UP = Step('send_refunds'), Step('send_renewals'), Step('sweep'), Step('back_up')
WEBHOOK, WEBHOOKS, DROP_WEBHOOKS = Step('webhook', 'once'), Step('deliver_webhooks'), Step('drop_webhooks')
PART, BY_HAND, RETURN_REFUND = Step('refund_part', 1500), Step('hand_refund', 'part'), Step('undo_refund', 'failed')
REPRICE, RESTORE = Step('reprice', 'amount'), Step('restore', PAST_WINDOW)


def pay(card='good', **troubles):
    return Step('pay', card, **troubles)


def wait(seconds):
    return Step('wait', seconds)


def stalled_payment(lost):
    """It gets a 429 and stalls.  A worker takes it over meanwhile, and loses the answer to one of its requests."""
    takeover = wait(PAST_LEASE), Step('recover', faults={lost: 'lost'}), wait(PAST_BACKOFF)
    return pay(faults={0: '429'}, at=(0, 'after'), inside=takeover)


def subscribe(card='good'):
    return Step('subscribe', card)


def renew(fault=None, **troubles):
    """Its first request lists the customer's intents, its second creates one, and its third confirms that."""
    return Step('send_renewals', faults={2: fault} if fault else {}, **troubles)


def refund(fault=None, **troubles):
    """Its first two requests list the refunds and the disputes, and its third makes the refund."""
    return Step('send_refunds', faults={2: fault} if fault else {}, **troubles)


# The steps, the client's answers, and the rows at the end.  A payment's first request creates its intent, and its
# second confirms it.
PAYMENTS = {
    'a stored 500 of create': ([pay(faults={0: '500 done'})], ['424 no_answer'], ['declined no_answer']),
    'a stored 500 of a confirmation that has charged': ([pay(faults={1: '500 done'})], [PAID], ['succeeded']),
    'a 500 that Stripe rolls forward after the decline': (
        [pay(faults={1: '500 later'}), pay()], ['424 no_answer', PAID], ['declined no_answer', 'succeeded'],
    ),
    'an outage that outlasts the window': (
        [pay(faults={0: 'refused'}), wait(PAST_WINDOW), RECOVER, wait(HOURS), Step('reconcile'), RETRY, pay()],
        [NO_ANSWER, '424 no_answer', PAID], ['declined no_answer', 'succeeded'],
    ),
    'a wrong key, a missing permission and a rate limit': (
        [pay(faults={0: '401'}), wait(PAST_BACKOFF), Step('retry', faults={0: '403'}), wait(PAST_BACKOFF),
         Step('retry', faults={1: 'lock timeout'}), wait(PAST_BACKOFF), RETRY],
        [NO_ANSWER, NO_ANSWER, NO_ANSWER, PAID], ['succeeded'],
    ),
    'a declined key after its record has expired': (
        [pay('declined'), wait(4 * DAY), RETRY], [DECLINED, HAS_PAYMENT], ['declined card'],
    ),
    'a paid key after its record has expired': (
        [pay(), wait(4 * DAY), Step('retry', faults={0: '429'})], [PAID, HAS_PAYMENT], ['succeeded'],
    ),
    'an approval between the look and the cancellation': (
        [pay('3ds'), pay(at=(1, 'before'), inside=(APPROVE,))], [AUTHENTICATE, HAS_PAYMENT], ['succeeded'],
    ),
    'the webhook of a decline between the look and the cancellation': (
        [pay('declined', at=(3, 'before'), inside=(WEBHOOK,))], [DECLINED], ['declined card'],
    ),
    'a cancellation that is refused for another reason': (
        [pay('3ds'), pay(faults={1: 'new 400'}), APPROVE], [AUTHENTICATE, HAS_PAYMENT], ['succeeded'],
    ),
    'a cancellation whose answer has another status': (
        [pay('3ds'), pay(faults={1: 'too late'}), APPROVE], [AUTHENTICATE, HAS_PAYMENT], ['succeeded'],
    ),
    'a 400 after a lost confirmation': (
        [pay(faults={1: 'lost'}), wait(PAST_BACKOFF), Step('retry', faults={0: 'new 400'}), pay()],
        [NO_ANSWER, PAID, HAS_PAYMENT], ['succeeded'],
    ),
    'a 400 after a lost create': (
        [pay(faults={0: 'lost'}), wait(PAST_BACKOFF), Step('retry', faults={0: 'new 400'}), pay()],
        [NO_ANSWER, INVALID, PAID], ['declined invalid_request', 'succeeded'],
    ),
    'a stale refusal, after a worker has lost its create': (
        [stalled_payment(lost=0), pay()], [NO_ANSWER, PAID], ['declined replaced', 'succeeded'],
    ),
    'a stale refusal, after a worker has charged': (
        [stalled_payment(lost=1), pay()], [NO_ANSWER, HAS_PAYMENT], ['succeeded'],
    ),
    'a second tab while the first creates its intent': (
        [pay(at=(0, 'after'), inside=(pay(),))], [PAID, '409 replaced'], ['declined replaced', 'succeeded'],
    ),
    'a second click that loses the answer to its cancellation': (
        [pay(at=(1, 'before'), inside=(pay(faults={1: 'lost'}),))],
        [HAS_PAYMENT, '409 replaced'], ['declined replaced'],
    ),
    'a second click whose cancellation arrives after the confirmation': (
        [pay('3ds', at=(1, 'before'), inside=(pay(faults={1: 'late'}),))],
        [HAS_PAYMENT, AUTHENTICATE], ['declined replaced'],
    ),
    'a spent card': (
        [pay('declined'), pay('spent'), pay()],
        [DECLINED, INVALID, PAID], ['declined card', 'declined invalid_request', 'succeeded'],
    ),
    'a bank debit': ([pay('sepa')], [INVALID], ['declined invalid_request']),
    'a lost confirmation that a worker repeats': (
        [pay(faults={1: 'lost'}), wait(PAST_BACKOFF), RECOVER, RETRY], [NO_ANSWER, PAID], ['succeeded'],
    ),
    'a lost confirmation that asks for 3-D Secure': (
        [pay('3ds', faults={1: 'lost'}), wait(PAST_BACKOFF), RETRY, APPROVE], [NO_ANSWER, AUTHENTICATE], ['succeeded'],
    ),
    'a retry while the confirmation is still running': (
        [pay('3ds', faults={1: 'slow'}), wait(PAST_BACKOFF), RETRY, wait(PAST_LEASE), RETRY, APPROVE],
        [NO_ANSWER, NO_ANSWER, AUTHENTICATE], ['succeeded'],
    ),
    'a lost decline, and then a second tab': (
        [pay('declined', faults={1: 'lost'}), pay()], [NO_ANSWER, PAID], ['declined card', 'succeeded'],
    ),
    'a retry during 3-D Secure': ([pay('3ds'), RETRY, APPROVE, WEBHOOK], [AUTHENTICATE] * 2, ['succeeded']),
    'a reload during 3-D Secure': (
        [pay('3ds'), pay(), APPROVE], [AUTHENTICATE, PAID], ['declined replaced', 'succeeded'],
    ),
    'a failed intent that the browser confirms again': (
        [pay('3ds'), Step('fail'), WEBHOOK, Step('confirm_again'), pay()],
        [AUTHENTICATE, PAID], ['declined card', 'succeeded'],
    ),
    'a sweep during 3-D Secure': ([pay('3ds'), wait(PAST_WINDOW), SWEEP, APPROVE], [AUTHENTICATE], ['succeeded']),
    'a customer who leaves during 3-D Secure': ([pay('3ds')], [AUTHENTICATE], ['declined abandoned']),
    'a confirmation that cancels its intent': (
        [pay('limit')], ['409 cancelled_at_stripe'], ['declined cancelled_at_stripe'],
    ),
    'a lost webhook': ([pay('3ds'), APPROVE, DROP_WEBHOOKS], [AUTHENTICATE], ['succeeded']),
    'a payment that is processing': (
        [pay('processing'), pay(), APPROVE], ['201 processing', HAS_PAYMENT], ['succeeded'],
    ),
    'a webhook before the answer': (
        [pay('processing', at=(1, 'after'), inside=(APPROVE, WEBHOOK))], ['201 processing'], ['succeeded'],
    ),
    'a webhook before the call becomes UNKNOWN': (
        [pay(faults={1: 'lost'}), WEBHOOK, wait(PAST_WINDOW), RECOVER], [NO_ANSWER], ['succeeded'],
    ),
    'a retry after a failover': ([pay(), Step('fail_over'), RETRY, pay()], [PAID, PAID, HAS_PAYMENT], ['succeeded']),
}

PRICES = {
    'a price that the customer has not seen': ([pay('stale'), pay()], ['409 order_changed', PAID], ['succeeded']),
    'a new price during 3-D Secure': ([pay('3ds'), REPRICE, APPROVE], [AUTHENTICATE], ['succeeded']),
    'a new price after the payment is stopped': (
        [pay('3ds'), Step('stop_payment'), REPRICE, Step('reprice', 'currency'), APPROVE, pay()],
        [AUTHENTICATE, PAID], ['declined replaced', 'succeeded'],
    ),
}

CANCELLATIONS = {
    'a cancelled order': ([CANCEL, pay()], ['409 order_not_open'], []),
    'a cancellation during an outage': (
        [pay(faults={0: '429'}), CANCEL, wait(PAST_BACKOFF), RECOVER, RETRY],
        [NO_ANSWER, '409 order_cancelled'], ['declined order_cancelled'],
    ),
    'a charge after the cancellation': (
        [pay('3ds'), Step('cancel', faults={0: '429'}), APPROVE], [AUTHENTICATE], ['refunded'],
    ),
    'an order that was cancelled in another way': ([pay(), Step('cancel_elsewhere'), CANCEL], [PAID], ['refunded']),
    'a late webhook after the refund': ([pay(), CANCEL, CANCEL, REFUND, WEBHOOKS], [PAID], ['refunded']),
    'a refund whose news overtakes that of its charge': (
        [pay('3ds'), APPROVE, DROP_WEBHOOKS, Step('hand_refund', 'whole'), SWEEP], [AUTHENTICATE], ['refunded'],
    ),
}

RENEWALS = {
    'a billing job that runs again': ([subscribe(), Step('renew'), RENEW, Step('renew')], [], ['succeeded']),
    'a renewal in an outage of two days': (
        [subscribe(), Step('outage', 2 * DAY), *[RENEW, wait(DAY), SWEEP] * 2], [], ['succeeded'],
    ),
    'a renewal with a 500': ([subscribe(), renew('500 undone')], [], ['succeeded']),
    'a renewal with a 500 that has charged': ([subscribe(), renew('500 done'), DROP_WEBHOOKS], [], ['succeeded']),
    'a renewal that needs its customer': ([subscribe('3ds'), RENEW, pay()], [PAID], ['declined card', 'succeeded']),
    'a detached card, whose webhook comes first': (
        [subscribe('detached'), renew(at=(2, 'after'), inside=(WEBHOOK,))], [], ['declined invalid_request'],
    ),
    'a declined renewal that is tried again': (
        [subscribe('declined'), RENEW, *[Step('retry_renewal', pick=key) for key in (0, 0, 1)], RENEW],
        ['order_has_payment'], ['declined card', 'succeeded'],
    ),
    'a customer who pays before the renewal': ([subscribe(), pay()], [PAID], ['declined replaced', 'succeeded']),
    'a renewal that is cancelled': ([subscribe(), CANCEL, Step('renew')], [], ['declined order_cancelled']),
    'a renewal that a failover has lost': (
        [subscribe(), RENEW, WEBHOOKS, Step('fail_over'), Step('raise_plan_price'), Step('renew')], [], ['succeeded'],
    ),
}

RESTORES = {
    'a backup from before the intent': (
        [pay(at=(0, 'before'), inside=(BACK_UP,)), RESTORE, pay()], [PAID, HAS_PAYMENT], ['succeeded'],
    ),
    'a backup from before the intent, hours ago': (
        [pay(at=(0, 'before'), inside=(BACK_UP,)), CANCEL, Step('restore', HOURS)], [PAID], ['refunded'],
    ),
    'a backup of a payment that never reached Stripe': (
        [pay(faults={0: 'refused'}), BACK_UP, RESTORE, pay()], [NO_ANSWER, PAID], ['declined no_answer', 'succeeded'],
    ),
    'a lost payment at a new price': (
        [pay('3ds'), BACK_UP, Step('stop_payment'), REPRICE, pay(), DROP_WEBHOOKS, Step('restore', HOURS), pay()],
        [AUTHENTICATE, PAID, HAS_PAYMENT], ['declined replaced', 'succeeded'],
    ),
    'a lost payment that waits for 3-D Secure': ([BACK_UP, pay('3ds'), RESTORE, APPROVE], [AUTHENTICATE], []),
    'a lost approval': ([pay('3ds'), BACK_UP, APPROVE, WEBHOOKS, RESTORE], [AUTHENTICATE], ['succeeded']),
    'a lost renewal': ([BACK_UP, subscribe(), RENEW, Step('restore', DAY + 3600)], [], ['succeeded']),
    'a lost renewal whose plan now costs more': (
        [BACK_UP, subscribe(), RENEW, Step('raise_plan_price'), RESTORE], [], ['succeeded'],
    ),
    'a lost cancellation of a renewal': ([subscribe(), BACK_UP, CANCEL, RESTORE], [], ['declined order_cancelled']),
    'a renewal that was not yet sent': ([subscribe(), BACK_UP, RESTORE], [], ['succeeded']),
}

# The steps after a payment of 4990, each refund's key, amount and state at the end, and what a person then owes.
WHOLE, FIRST = 'order-cancelled', 'part:k0'
REFUNDS = {
    'pending': ([CANCEL, refund('refund pending')], [(WHOLE, 4990, 'made')], {}),
    'a lost answer': ([PART, refund('lost')], [(FIRST, 1500, 'made')], {}),
    'a request that arrives late': ([PART, refund('late'), wait(PAST_LEASE), REFUND], [(FIRST, 1500, 'made')], {}),
    'a stored 500': ([PART, refund('500 undone')], [(FIRST, 1500, 'unknown')], {FIRST: 1500}),
    'a stored 500 that has refunded': ([PART, refund('500 done'), DROP_WEBHOOKS], [(FIRST, 1500, 'made')], {}),
    'a rate limit': ([PART, refund('429')], [(FIRST, 1500, 'made')], {}),
    'a failure at once': ([CANCEL, refund('refund fails'), DROP_WEBHOOKS], [(WHOLE, 4990, 'failed')], {WHOLE: 4990}),
    'a refund that staff cancel': (
        [CANCEL, REFUND, Step('undo_refund', 'canceled'), CANCEL], [(WHOLE, 4990, 'failed')], {WHOLE: 4990},
    ),
    'a failure whose webhook is lost': (
        [PART, REFUND, wait(HOURS), SWEEP, RETURN_REFUND, DROP_WEBHOOKS], [(FIRST, 1500, 'failed')], {FIRST: 1500},
    ),
    'a failure that a person has repaired': (
        [CANCEL, REFUND, RETURN_REFUND, Step('hand_refund', 'whole')],
        [(WHOLE, 4990, 'failed'), ('re_2', 4990, 'made')], {},
    ),
    'a failure that is repaired before a person pays': (
        [CANCEL, REFUND, RETURN_REFUND, WEBHOOKS, Step('hand_refund', 'whole'), Step('close_refund', 'pays')],
        [(WHOLE, 4990, 'failed'), ('re_2', 4990, 'made')], {},
    ),
    'an earlier part by hand that fails': (
        [BY_HAND, CANCEL, REFUND, Step('undo_refund', 'failed', pick=0)],
        [(WHOLE, 3990, 'made'), ('re_1', 1000, 'failed')], {'re_1': 1000},
    ),
    'parts, repeats and the rest': (
        [PART, PART, Step('refund_part', 'again'), Step('refund_part', 'other amount'), Step('refund_part', 2495),
         REFUND, CANCEL],
        [(WHOLE, 1990, 'made'), (FIRST, 1500, 'made'), ('part:k1', 1500, 'made')], {},
    ),
    'a part that a refund by hand has left no room for': (
        [Step('refund_part', 4990), BY_HAND], [(FIRST, 4990, 'failed'), ('re_1', 1000, 'made')], {FIRST: 3990},
    ),
    'paid outside, refunded by hand and cancelled': (
        [PART, REFUND, RETURN_REFUND, SWEEP, Step('close_refund', 'pays'), BY_HAND, CANCEL],
        [(WHOLE, 2490, 'made'), (FIRST, 1500, 'failed'), ('re_2', 1000, 'made')], {},
    ),
    'a copy that stalls for hours': (
        [BY_HAND, Step('webhook', 'once', at=(1, 'after'), inside=(RETURN_REFUND, DROP_WEBHOOKS, wait(HOURS), SWEEP))],
        [('re_1', 1000, 'failed')], {'re_1': 1000},
    ),
    'a restore after the key has expired': (
        [PART, BACK_UP, REFUND, Step('restore', DAY + 3600)], [(FIRST, 1500, 'made')], {},
    ),
    'a lost refund that is asked for again': (
        [BACK_UP, PART, REFUND, Step('restore', DAY + 3600), Step('refund_part', 'again')], [(FIRST, 1500, 'made')], {},
    ),
    'a lost closing of a refund that is due in the backup': (
        [CANCEL, BACK_UP, refund('new 400'), Step('close_refund', 'pays'), RESTORE], [(WHOLE, 4990, 'failed')], {},
    ),
    'a lost closing of a part that is due in the backup': (
        [PART, BACK_UP, refund('new 400'), Step('close_refund', 'pays'), RESTORE], [(FIRST, 1500, 'failed')], {},
    ),
    'a lost closing of a lost part, and a cancellation': (
        [BACK_UP, PART, refund('new 400'), Step('close_refund', 'pays'), CANCEL, RESTORE],
        [(WHOLE, 3490, 'made'), (FIRST, 1500, 'failed')], {},
    ),
    'a lost part that no longer fits': (
        [BACK_UP, Step('refund_part', 4990), BY_HAND, RESTORE],
        [('part:k1', 3990, 'made'), ('re_1', 1000, 'made')], {},
    ),
    'a lost dispute, which a person must not pay again': (
        [Step('dispute', 'chargeback'), CANCEL, REFUND, Step('end_dispute', 'lost'), Step('close_refund', 'pays')],
        [(WHOLE, 4990, 'failed')], {WHOLE: 4990},
    ),
    'a dispute, and then a cancellation': (
        [Step('dispute', 'chargeback'), CANCEL, REFUND, Step('end_dispute', 'won')],
        [(WHOLE, 4990, 'failed')], {WHOLE: 4990},
    ),
    'a dispute that is blocked': ([Step('dispute', 'blocked')], [], {}),
    'a dispute that is resolved by paying': ([Step('dispute', 'resolved'), DROP_WEBHOOKS], [], {}),
    'an inquiry that becomes a dispute': (
        [Step('dispute', 'inquiry'), wait(HOURS), WEBHOOKS, SWEEP, Step('end_dispute', 'escalated')], [], {},
    ),
}
OF_ORDERS = PAYMENTS | PRICES | CANCELLATIONS | RENEWALS | RESTORES


@pytest.mark.parametrize('story', OF_ORDERS)
def test_payment(world, story):
    steps, answers, rows = OF_ORDERS[story]
    world.live_through(steps)
    assert (world.answers, world.payment_states()) == (answers, rows)
    world.go_on()


@pytest.mark.parametrize('story', REFUNDS)
def test_refund(world, story):
    steps, refunds, owed = REFUNDS[story]
    world.live_through([pay(), *steps])
    assert (sql('SELECT key, amount, state FROM refund ORDER BY key'), world.owed()) == (refunds, owed)
    world.go_on()
