"""What the stories can't show, in each language of the recipe: requests, refusals, webhooks, locks and logs."""

import importlib
import os
import re
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import database
import psycopg
import pytest
import stripe
from database import RECIPE, column, sql
from ledger import MESSAGE
from steps import HOURS, Step
from world import PERIOD, Refusal, ShopError, signed

from listings import section_of
from waiting import wait_until

PAY, CANCEL, APPROVE = Step('pay', 'good'), Step('cancel'), Step('approve')
RECORDS = 'SELECT state FROM idem.idempotency ORDER BY created_at'


def test_payment_takes_two_requests_and_names_its_order(world):
    world.take(PAY, Step('retry'))
    assert (world.requests, world.answers) == (['create', 'confirm'], ['201 succeeded'] * 2)
    [call_key] = column("SELECT context ->> 'call_key' FROM idem.idempotency")
    [charge] = world.stripe.charges()
    assert charge['metadata'] == {'namespace': os.environ['IDEM_NAMESPACE'], 'call_key': call_key, 'order': world.order}
    assert (charge['allowed_payment_method_types'], world.stripe.saved) == (['card'], {})


def test_decline_has_its_reason_and_code(world):
    world.take(Step('pay', 'declined'))
    [(payment, answer)] = world.told.items()
    assert answer == (402, {'payment': payment, 'state': 'declined', 'reason': 'card', 'stripe_code': 'card_declined'})


def test_renewal_that_needs_its_customer_says_so(world):
    world.take(Step('subscribe', '3ds'), Step('send_renewals'))
    assert sql('SELECT state, reason, stripe_code FROM payment') == [('declined', 'card', 'authentication_required')]


def test_lost_renewal_that_is_placed_again_gets_its_refunds(world, shop):
    world.take(Step('subscribe', 'good'), Step('send_renewals'), Step('hand_refund', 'part'), Step('fail_over'))
    world.take(Step('renew'))
    with world.in_background():
        shop.reconcile_after_restore('lost-payments')
    assert sql('SELECT state, intent, refunded FROM payment') == [('succeeded', 'pi_1', 1000)]


def test_free_order_is_not_sent_and_a_currency_may_have_capitals(world):
    sql('UPDATE orders SET amount = 0')
    world.take(Step('pay', '3ds'))
    sql("UPDATE orders SET amount = 500, currency = 'JPY'")
    world.take(PAY)
    assert world.answers == ['409 nothing_to_pay', '201 succeeded']
    assert [(each['amount'], each['currency']) for each in world.stripe.intents.values()] == [(500, 'jpy')]


def test_card_that_a_checkout_has_saved_pays_a_renewal(world, shop):
    world.take(Step('pay', 'saved'))
    [card] = sql("SELECT stripe_customer, payment_method FROM payment WHERE state = 'succeeded'")
    orders = [shop.renew(42, 'sub-1', PERIOD.replace(month=month), 990, 'eur', *card) for month in (3, 4, 4)]
    world.take(Step('send_renewals'))
    assert [charge['amount'] for charge in world.stripe.charges()] == [4990, 990, 990]
    # All languages derive the same id, so a shop can change its language, and a restore changes nothing.
    assert orders[1:] == column("SELECT md5('sub-1:2027-04-01')::uuid::text") * 2


def test_renewal_or_refund_that_would_be_dropped_is_refused(world, shop):
    shop.renew(42, 'pro', PERIOD, 990, 'eur', 'cus_1', 'pm_good_0')
    with pytest.raises(RuntimeError, match="another customer's"):
        shop.renew(43, 'pro', PERIOD, 990, 'eur', 'cus_2', 'pm_good_1')
    with pytest.raises(RuntimeError, match='the stripe_customer is missing'):
        shop.renew(43, 'sub-2', PERIOD, 990, 'eur', '', 'pm_good_1')
    with pytest.raises(RuntimeError, match='the subscription is missing'):
        shop.renew(43, '', PERIOD, 990, 'eur', 'cus_2', 'pm_good_1')
    with pytest.raises(RuntimeError, match='the key is missing'):
        shop.retry_renewal(world.order, '', 'cus_2', 'pm_good_1')
    with pytest.raises(RuntimeError, match='the key is missing'):
        shop.refund_part(world.order, '', 100)
    with pytest.raises(Refusal, match='nothing_to_pay'):
        shop.renew(43, 'sub-2', PERIOD, 0, 'eur', 'cus_2', 'pm_good_1')
    assert column('SELECT customer FROM orders WHERE subscription IS NOT NULL') == [42]


def test_each_refusal_of_a_refund_has_its_code(world, shop):
    world.take(Step('refund_part', 500), PAY, *[Step('refund_part', amount) for amount in (0, -1, 4991, 500)])
    world.take(Step('refund_part', 'other amount'), Step('send_refunds', faults={2: 'refund fails'}))
    assert world.answers == ['order_not_paid', '201 succeeded', *['amount_out_of_range'] * 3, 'key_has_other_amount']
    with world.in_background():
        for key, amount, code in ('part:k4', 501, 'out_of_range'), ('part:k4', -1, 'out_of_range'), ('k4', 0, 'owed'):
            with pytest.raises(Refusal, match=code):
                shop.close_refund(world.order, key, amount)
    assert sql('SELECT key, owed, state, stripe_code FROM refund_for_a_person') == [
        ('part:k4', 500, 'failed', 'declined')
    ]


def test_refund_keeps_its_row_if_staff_edit_its_metadata(world):
    world.take(PAY, Step('refund_part', 500), Step('send_refunds'), Step('edit_refunds'))
    world.take(Step('undo_refund', 'failed'), Step('sweep'))
    assert world.owed() == {'part:k0': 500}


def test_sweep_goes_on_after_a_charge_that_it_cannot_copy(world, shop):
    world.stripe.saved['pm_good_saved'] = 'cus_1'
    shop.renew(42, 'sub-1', PERIOD, 990, 'eur', 'cus_1', 'pm_good_saved')
    with world.in_background():
        shop.checkout('key', '{}', world.order, 4990, 'pm_good_0', '')
    world.take(Step('send_renewals'))
    for charge in world.stripe.charges():
        world.stripe.refund(charge['id'], 100)
    cursor = column('SELECT read_until FROM stripe_events')
    world.take(Step('sweep', faults={1: '429'}))
    assert column('SELECT refunded FROM payment ORDER BY 1') == [0, 100]
    assert column('SELECT read_until FROM stripe_events') == cursor


def test_closing_is_repeated_only_in_a_restored_database(world, shop):
    world.take(PAY, CANCEL)
    with pytest.raises(RuntimeError, match='only for a restored database'):
        shop.close_refund_again(world.order, 'order-cancelled', 4990)


def test_answer_of_a_proxy_declines_no_renewal(world):
    world.take(Step('subscribe', 'good'), Step('send_renewals', faults={2: 'proxy'}))
    assert world.payment_states() == ['PENDING']


def test_order_that_cannot_be_cancelled_is_refused(world, shop):
    world.take(PAY)
    sql("UPDATE orders SET state = 'paid'")
    for order in world.order, uuid.uuid4():
        with pytest.raises(Refusal, match='order_not_cancellable'):
            shop.cancel_order(order)
    assert (column('SELECT state FROM orders'), sql('TABLE refund')) == (['paid'], [])


def test_missing_key_of_stripe_stops_the_start(shop, build):
    program, log = shop.start(['env', '-u', 'STRIPE_API_KEY', *build.workers])
    assert program.wait(180) == 1 and re.search('STRIPE_API_KEY|stripe.api.key', log.read_text())


def test_operator_copies_a_ledger(world, shop):
    world.take(PAY, Step('hand_refund', 'part'))
    with world.in_background():
        shop.copy_ledger('pi_1')
    assert sql('SELECT key, amount, state FROM refund') == [('re_1', 1000, 'made')]


def test_lists_are_read_to_their_end(world):
    world.stripe.page_size = 1
    world.take(PAY, Step('hand_refund', 'part'), Step('hand_refund', 'part'), Step('dispute', 'chargeback'))
    world.stripe.dispute(world.stripe.charges()[0], 'inquiry')
    world.stripe.announce('refund.created', {'object': 'refund', 'id': 're_of_another', 'payment_intent': None})
    world.take(Step('sweep'))
    assert sql('SELECT refunded, disputed FROM payment') == [(2000, 4990)]


def test_key_of_one_order_does_not_pay_another(world, shop):
    with world.in_background():
        paid = shop.checkout('key', '["pm_good_0"]', world.order, 4990, 'pm_good_0', '')
        other = shop.checkout('key', '["pm_good_0"]', str(uuid.uuid4()), 4990, 'pm_good_0', '')
    assert (paid[0], other[0], other[1]['code']) == (201, 409, 'idempotency_key_reused')
    assert column('SELECT order_id::text FROM payment') == [world.order]


def test_secret_is_not_stored_and_ends_with_its_payment(world, shop):
    world.take(Step('pay', '3ds'))
    [payment] = world.told
    assert world.in_browser == [world.stripe.intents['pi_1']]
    assert not sql("SELECT 1 FROM idem.idempotency WHERE position('secret' IN response_body) > 0")
    world.take(CANCEL)
    assert not shop.client_secret(payment)
    assert column("SELECT event_type FROM idem.outbox WHERE topic = 'shop.orders'") == ['order-cancelled']


def test_log_has_the_type_and_code_of_each_error_but_no_message(world, shop):
    start = len(shop.said())
    world.take(Step('pay', 'sepa'), Step('pay', '3ds'), Step('pay', 'good', faults={0: '429'}), APPROVE)
    world.take(Step('webhook', 'once'), Step('dispute', 'chargeback'), CANCEL, Step('send_refunds'))
    lines = shop.said()[start:].splitlines()
    for kind, code in [('Card', 'incompatible_payment_method'), ('RateLimit', 'rate_limit'),
                       ('InvalidRequest', 'charge_disputed')]:
        assert any(kind in line and code in line for line in lines)
    assert not any(MESSAGE in line for line in lines)


def test_webhook_needs_its_signature_and_ignores_what_is_not_ours(world, shop):
    world.take(Step('pay', '3ds'), APPROVE)
    with pytest.raises(ShopError, match='SignatureVerification'):
        shop.receive(*signed(world.stripe.webhooks[-1], 'another secret'))
    with pytest.raises(ShopError, match='SignatureVerification'):
        shop.receive(*signed(world.stripe.webhooks[-1], age=3600))
    foreign = {'object': 'payment_intent', 'id': 'pi_of_another_service', 'status': 'succeeded', 'metadata': {}}
    world.stripe.announce('payment_intent.succeeded', foreign)
    world.stripe.announce('refund.failed', {'object': 'refund', 'id': 're_1', 'payment_intent': None})
    world.stripe.announce('refund.failed', {'object': 'refund', 'id': 're_2', 'payment_intent': foreign['id']})
    world.stripe.announce('customer.created', {'object': 'customer', 'id': 'cus_1'})
    for event in world.stripe.webhooks[-4:]:
        shop.receive(*signed(event))
    assert world.payment_states() == ['requires_action']


def test_thin_event_is_refused_with_the_events_that_the_readme_names(world, shop):
    related = {'id': 'pi_1', 'type': 'payment_intent', 'url': '/v1/payment_intents/pi_1'}
    thin = {'id': 'evt_1', 'object': 'v2.core.event', 'type': 'v1.payment_intent.succeeded', 'related_object': related}
    with pytest.raises(RuntimeError, match='subscribe the webhook to the snapshot events') as refusal:
        shop.receive(*signed(thin))
    events = r'\b(?:payment_intent|refund|charge\.dispute)\.[a-z_]+'
    in_message = re.findall(events, str(refusal.value).rpartition('snapshot events')[2].partition('\n')[0])
    assert sorted(in_message) == sorted(re.findall(events, section_of(RECIPE / 'README.md', 'Set up Stripe')))


def test_each_kind_of_webhook_is_enough_without_the_sweep(world):
    def totals_after(*steps):
        world.take(Step('drop_webhooks'), *steps, Step('deliver_webhooks'))
        return sql('SELECT refunded, disputed FROM payment')[0]

    assert totals_after(PAY, Step('hand_refund', 'part'), Step('hand_refund', 'part')) == (2000, 0)
    assert totals_after(Step('undo_refund', 'failed')) == (1000, 0)
    assert totals_after(Step('undo_refund', 'canceled')) == (0, 0)
    assert totals_after(Step('dispute', 'chargeback')) == (0, 4990)
    assert totals_after(Step('end_dispute', 'won')) == (0, 0)
    assert totals_after(Step('end_dispute', 'escalated')) == (0, 4990)
    assert totals_after(Step('end_dispute', 'won late')) == (0, 0)


def test_success_of_a_declined_payment_is_an_error(world, shop):
    world.take(Step('pay', 'good', faults={1: '500 undone'}))
    world.stripe.move(world.stripe.intents['pi_1'], 'succeeded')  # which Stripe should never do
    with pytest.raises(RuntimeError, match='pi_1 has succeeded, but its payment is declined'):
        shop.receive(*signed(world.stripe.webhooks[-1]))
    assert world.payment_states() == ['declined no_answer']


def test_copy_stops_no_payment_of_its_original(world):
    world.take(Step('pay', '3ds'), Step('wait', HOURS))
    cursor = column('SELECT read_until FROM stripe_events')
    world.requests.clear()
    sql("SELECT idem_pause(reason => 'restored from a backup')")
    try:
        world.take(Step('sweep'), Step('stop_payment'), CANCEL)
    finally:
        sql('SELECT idem_resume()')
    assert (world.requests, world.payment_states()) == ([], ['requires_action order_cancelled'])
    assert column('SELECT read_until FROM stripe_events') == cursor


def test_webhook_waits_for_a_cancellation_and_survives_a_lost_session(world, shop):
    world.take(Step('pay', '3ds'), APPROVE)
    webhook = signed(world.stripe.webhooks[-1])
    with world.in_background(), ThreadPoolExecutor() as threads, psycopg.connect() as cancellation:
        cancellation.execute("UPDATE orders SET state = 'cancelled'")
        lost = threads.submit(shop.receive, *webhook)
        [session] = wait_until('the webhook waits for the order', database.blocked_sessions)
        sql('SELECT pg_terminate_backend(%s, 60000)', session)
        assert isinstance(lost.exception(), RuntimeError)

        repeated = threads.submit(shop.receive, *webhook)
        wait_until('the repeated webhook waits for the order', database.blocked_sessions)
        cancellation.commit()
        repeated.result()
    world.take(Step('send_refunds'))
    assert world.payment_states() == ['refunded']


def test_cancellation_with_an_older_snapshot_cannot_miss_a_charge(world):
    world.take(Step('pay', '3ds'), APPROVE)
    with psycopg.connect() as cancellation, pytest.raises(psycopg.errors.SerializationFailure):
        cancellation.execute('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM payment')
        world.take(Step('webhook', 'once'))
        cancellation.execute("UPDATE orders SET state = 'cancelled'")


def test_amount_that_is_no_integer_is_refused(world, shop, build):
    if build.driver[0] == 'java':
        pytest.skip('its amounts are of the type long')
    for function, *arguments in [
        (shop.checkout, 'key', '{}', world.order, 49.9, 'pm_good_0', ''),
        (shop.renew, 42, 'sub-1', PERIOD, 49.9, 'eur', 'cus_1', 'pm_good_0'),
        (shop.refund_part, world.order, 'key', 49.9),
        (shop.close_refund, world.order, 'key', 49.9),
    ]:
        with pytest.raises(RuntimeError, match='smallest unit'):
            function(*arguments)


def test_python_makes_no_client_without_time(monkeypatch):
    monkeypatch.syspath_prepend(RECIPE / 'python')
    monkeypatch.setenv('STRIPE_API_KEY', 'sk_test_mock')
    monkeypatch.setattr(sys, 'dont_write_bytecode', True)
    stripe_api = importlib.import_module('checkout.stripe_api')
    with pytest.raises(stripe.APIConnectionError, match='no time is left'):
        stripe_api.api(stripe_api.deadline_in(0))
