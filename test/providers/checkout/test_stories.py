"""Fixed stories, for each of the recipe's files.  Many are too rare for the random walk to find.

Each is checked against the ledger as a walk is, and must also give exactly its answers and rows.
"""

import pytest
from mock_stripe import DAY
from steps import HOURS, PAST_BACKOFF, PAST_LEASE, PAST_WINDOW, Step

PAID, DECLINED, AUTHENTICATE = '201 succeeded', '402 declined', '201 requires_action'
NO_ANSWER, HAS_PAYMENT = '503 operation_in_progress', '409 order_has_payment'
CANCEL, RETRY, RECOVER, APPROVE = Step('cancel'), Step('retry'), Step('recover'), Step('approve')
REFUND, RETURN_REFUND, WEBHOOK = Step('send_refunds'), Step('return_refund'), Step('webhook', 'once')
DROP_WEBHOOKS = Step('drop_webhooks')


def pay(card='good', **troubles):
    return Step('pay', card, **troubles)


def wait(seconds):
    return Step('wait', seconds)


def stalled_payment(lost):
    """It gets a 429 and stalls.  A worker takes it over meanwhile, and loses the answer to one of its requests."""
    takeover = wait(PAST_LEASE), Step('recover', faults={lost: 'lost'}), wait(PAST_BACKOFF)
    return pay(faults={0: '429'}, at=(0, 'after'), inside=takeover)


def refund(fault=None, **troubles):
    """Its first request lists the refunds, and its second makes one."""
    return Step('send_refunds', faults={1: fault} if fault else {}, **troubles)


# The steps, the client's answers, and the rows at the end.  A payment's first request creates its intent, and its
# second confirms it.
PAYMENTS = {
    'a stored 500 of create': ([pay(faults={0: '500 done'})], [DECLINED], ['declined']),
    'a stored 500 of a confirmation that has charged': ([pay(faults={1: '500 done'})], [PAID], ['succeeded']),
    'a 500 that Stripe rolls forward after the decline': (
        [pay(faults={1: '500 later'}), pay()], [DECLINED, PAID], ['declined', 'succeeded'],
    ),
    'an outage that outlasts the window': (
        [pay(faults={0: 'refused'}), wait(PAST_WINDOW), RECOVER, wait(HOURS), Step('reconcile'), RETRY, pay()],
        [NO_ANSWER, DECLINED, PAID], ['declined', 'succeeded'],
    ),
    'a declined key after its record has expired': (
        [pay('declined'), wait(4 * DAY), RETRY], [DECLINED, HAS_PAYMENT], ['declined'],
    ),
    'a paid key after its record has expired': (
        [pay(), wait(4 * DAY), Step('retry', faults={0: '429'})], [PAID, HAS_PAYMENT], ['succeeded'],
    ),
    'an approval between the look and the cancellation': (
        [pay('3ds'), pay(at=(1, 'before'), inside=(APPROVE,))], [AUTHENTICATE, HAS_PAYMENT], ['succeeded'],
    ),
    'the webhook of a decline between the look and the cancellation': (
        [pay('declined', at=(3, 'before'), inside=(WEBHOOK,))], [DECLINED], ['declined'],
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
        [NO_ANSWER, DECLINED, PAID], ['declined', 'succeeded'],
    ),
    'a stale refusal, after a worker has lost its create': (
        [stalled_payment(lost=0), pay()], [NO_ANSWER, PAID], ['declined', 'succeeded'],
    ),
    'a stale refusal, after a worker has charged': (
        [stalled_payment(lost=1), pay()], [NO_ANSWER, HAS_PAYMENT], ['succeeded'],
    ),
    'a second tab while the first creates its intent': (
        [pay(at=(0, 'after'), inside=(pay(),))], [PAID, DECLINED], ['declined', 'succeeded'],
    ),
    'a spent card': (
        [pay('declined'), pay('spent'), pay()], [DECLINED, DECLINED, PAID], ['declined', 'declined', 'succeeded'],
    ),
    'a lost confirmation that a worker repeats': (
        [pay(faults={1: 'lost'}), wait(PAST_BACKOFF), RECOVER, RETRY], [NO_ANSWER, PAID], ['succeeded'],
    ),
    'a lost confirmation that asks for 3-D Secure': (
        [pay('3ds', faults={1: 'lost'}), wait(PAST_BACKOFF), RETRY, APPROVE], [NO_ANSWER, AUTHENTICATE], ['succeeded'],
    ),
    'a retry during 3-D Secure': ([pay('3ds'), RETRY, APPROVE, WEBHOOK], [AUTHENTICATE] * 2, ['succeeded']),
    'a reload during 3-D Secure': ([pay('3ds'), pay(), APPROVE], [AUTHENTICATE, PAID], ['declined', 'succeeded']),
    'a failed intent that the browser confirms again': (
        [pay('3ds'), Step('fail'), WEBHOOK, Step('confirm_again'), pay()],
        [AUTHENTICATE, PAID], ['declined', 'succeeded'],
    ),
    'a sweep during 3-D Secure': (
        [pay('3ds'), wait(PAST_WINDOW), Step('sweep'), APPROVE], [AUTHENTICATE], ['succeeded'],
    ),
    'a confirmation that cancels its intent': ([pay('limit')], [DECLINED], ['declined']),
    'a lost webhook': ([pay('3ds'), APPROVE, DROP_WEBHOOKS], [AUTHENTICATE], ['succeeded']),
    'a debit that is processing': ([pay('debit'), pay(), APPROVE], ['201 processing', HAS_PAYMENT], ['succeeded']),
    'a webhook before the answer': (
        [pay('debit', at=(1, 'after'), inside=(APPROVE, WEBHOOK))], ['201 processing'], ['succeeded'],
    ),
    'a webhook before the call becomes UNKNOWN': (
        [pay(faults={1: 'lost'}), WEBHOOK, wait(PAST_WINDOW), RECOVER], [NO_ANSWER], ['succeeded'],
    ),
    'a retry after a failover': ([pay(), Step('fail_over'), RETRY, pay()], [PAID, PAID, HAS_PAYMENT], ['succeeded']),
}

CANCELLATIONS = {
    'a cancelled order': ([CANCEL, pay()], ['409 order_not_open'], []),
    'a cancellation during an outage': (
        [pay(faults={0: '429'}), CANCEL, wait(PAST_BACKOFF), RECOVER], [NO_ANSWER], ['declined'],
    ),
    'a charge after the cancellation': (
        [pay('3ds'), Step('cancel', faults={0: '429'}), APPROVE], [AUTHENTICATE], ['refunded'],
    ),
    'an order that was cancelled in another way': ([pay(), Step('cancel_elsewhere'), CANCEL], [PAID], ['refunded']),
    'a late webhook after the refund': ([pay(), CANCEL, CANCEL, REFUND, WEBHOOK], [PAID], ['refunded']),
}

# The steps after a paid order is cancelled, the number of refunds that Stripe has, and the events after "succeeded".
REFUNDS = {
    'pending': ([refund('refund pending')], 1, ['refunded']),
    'a lost answer': ([refund('lost')], 1, ['refunded']),
    'a refusal for days': ([refund('no funds'), wait(4 * DAY)], 1, ['refunded']),
    'a failure at once': ([refund('refund fails'), DROP_WEBHOOKS], 1, ['refund_failed']),
    'a refund that is cancelled': ([refund('refund canceled')], 1, ['refund_failed']),
    'a failure later': ([REFUND, RETURN_REFUND, Step('webhook', 'repeated')], 1, ['refunded', 'refund_failed']),
    'a failure after a lost answer': ([refund('lost'), RETURN_REFUND, DROP_WEBHOOKS], 1, ['refund_failed']),
    'a failure before the answer': (
        [refund(at=(1, 'after'), inside=(RETURN_REFUND, WEBHOOK))], 1, ['refund_failed'],
    ),
    'a failure that a person has repaired': ([REFUND, RETURN_REFUND, Step('refund_by_hand')], 2, ['refunded']),
    'a refusal that lasts': (
        [refund('no funds'), wait(4 * DAY), refund('no funds'), wait(4 * DAY)], 0, ['refund_unknown'],
    ),
}


@pytest.mark.parametrize('story', PAYMENTS | CANCELLATIONS)
def test_payment(world, story):
    steps, answers, rows = (PAYMENTS | CANCELLATIONS)[story]
    world.live_through(steps)
    assert (world.answers, world.payment_states()) == (answers, rows)
    world.pay_at_last()


@pytest.mark.parametrize('story', REFUNDS)
def test_refund(world, story):
    steps, refunds, events = REFUNDS[story]
    world.live_through([pay(), CANCEL, *steps])
    [payment] = world.told
    assert (len(world.stripe.refunds), world.events_of(payment)) == (refunds, ['succeeded', *events])
