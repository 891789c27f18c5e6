"""The listings of docs/calls.md and docs/scheduled-calls.md, and the repairs of their calls, as the manual has them.

test/t/131_provider_sdks.pl runs this.
"""

import hashlib
import hmac
import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import idem
import psycopg
import pytest
import requests
from listings import listing_of, listings_of
from mock import Mock  # noqa: UP026
from waiting import wait_until

RECORDS = 'SELECT state, unknown_reason FROM idem.idempotency'
EVENTS = "SELECT payload ->> 'state' FROM idem.outbox ORDER BY seq"
RESPONSES = "SELECT response_status, convert_from(response_body, 'UTF8')::json FROM idem.idempotency"
PAYMENTS = 'SELECT state FROM payment ORDER BY state COLLATE "C"'
PAID_TWICE = listing_of('docs/troubleshooting.md', 'It happened twice', 'sql')
ORDER, OTHER_ORDER, NO_ORDER = (f'00000000-0000-0000-0000-00000000000{n}' for n in (1, 2, 3))
HAS_PAYMENT = 409, 'order_has_payment'


def sql(statement):
    with psycopg.connect() as db:
        cursor = db.execute(statement)
        return cursor.fetchall() if cursor.description else []


def run_listings(page, *headings):
    names = {}
    for heading in headings:
        exec(listing_of(f'docs/{page}', heading, 'python'), names)
    return SimpleNamespace(**names)


@pytest.fixture
def bank(monkeypatch):
    """Every request of the SDKs goes to loopback: to the mock, or while it is down to a port that refuses it."""
    def send(session, request, **options):
        port = closed.getsockname()[1] if mock.is_down else mock.server_port
        request.url = f'http://127.0.0.1:{port}{request.path_url}'
        return real_send(session, request, **options | {'proxies': {}})

    real_send = requests.Session.send
    monkeypatch.setattr(requests.Session, 'send', send)
    for name in 'STRIPE_API_KEY', 'STRIPE_WEBHOOK_SECRET', 'TWILIO_ACCOUNT_SID', 'TWILIO_AUTH_TOKEN', 'SMS_SENDER':
        monkeypatch.setenv(name, 'test')
    sql("""SELECT idem.test_reset(); DROP TABLE IF EXISTS orders, payment, wallet;
           CREATE TABLE wallet AS SELECT 7 AS customer, 0 AS balance""")
    with Mock() as mock, socket.socket() as closed:
        closed.bind(('127.0.0.1', 0))
        mock.is_down = False
        threading.Thread(target=mock.serve_forever, args=[0.01]).start()
        yield mock
        mock.shutdown()


@pytest.fixture
def shop(bank):
    sql(listing_of('docs/requests.md', 'A complete handler', 'sql') + listing_of('docs/calls.md', 'A payment', 'sql'))
    sql(f"INSERT INTO orders (order_id, customer) VALUES ('{ORDER}', 42), ('{OTHER_ORDER}', 42)")
    listing = run_listings('calls.md', 'A payment', 'Unknown outcomes', 'A webhook')
    # A busy machine can miss the listing's deadline.
    listing.pay = listing.checkout.__globals__['pay'] = replace(listing.pay, timeout=timedelta(minutes=2))
    return listing


def pay(call, card='pm_card_visa', amount=4990):
    return call.run(42, 'k', b'{}', context={'order': ORDER, 'amount': amount, 'payment_method': card})


def check_out(shop, key, card='pm_card_visa', order=ORDER):
    """Returns the status, with the code of a refusal or else the payment's state."""
    response = shop.checkout(42, key, json.dumps({'order': order, 'card': card}).encode(), order, 4990, card)
    document = json.loads(response.body)
    return response.status, document.get('code') or document['state']


def charges(bank):
    return sum(intent['status'] == 'succeeded' for intent in bank.providers.intents)


def end_lease():
    sql("SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency WHERE state <> 'COMPLETED'")


def end_window(call):
    sql('UPDATE idem.idempotency SET dedup_until = now()')
    end_lease()
    call.recover()


def deliver_webhook(shop, kind, intent):
    body, now = json.dumps({'object': 'event', 'type': kind, 'data': {'object': intent}}), int(time.time())
    signature = hmac.new(b'test', f'{now}.{body}'.encode(), hashlib.sha256).hexdigest()
    shop.receive(body.encode(), f't={now},v1={signature}')


@pytest.mark.parametrize(('card', 'amount', 'status', 'state'), [
    ('pm_card_chargeDeclined', 4990, 402, 'declined'),
    ('pm_card_visa', 1, 402, 'declined'),
    ('pm_of_nobody', 4990, 402, 'declined'),
    ('pm_card_authenticationRequired', 4990, 201, 'requires_action'),
    ('pm_usBankAccount_processing', 4990, 201, 'processing'),
])
def test_definite_answer(bank, shop, card, amount, status, state):
    response = pay(shop.pay, card, amount)
    assert (response.status, json.loads(response.body)['state'], bank.providers.requests) == (status, state, 1)
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [(state,)]


def test_refusal_after_a_lost_answer_is_no_decline(bank, shop):
    bank.providers.faults = ['reset', '429', '401', '503']
    assert pay(shop.pay).status == 503
    for reason in 'RateLimitError: HTTP 429', 'AuthenticationError: HTTP 401', 'APIError: HTTP 503':
        end_lease()
        shop.pay.recover()
        assert sql(RECORDS) == [('IN_PROGRESS', reason)]
    end_lease()
    assert pay(shop.pay).status == 201
    assert (bank.providers.requests, len(bank.providers.intents), sql(EVENTS)) == (5, 1, [('succeeded',)])


def test_stripe_gets_the_deadline_and_does_not_retry(bank, shop):
    bank.providers.faults = ['503', 'hang']
    pay(shop.pay)
    end_lease()
    replace(shop.pay, timeout=timedelta(seconds=5)).recover()
    assert (sql(RECORDS), bank.providers.requests) == ([('IN_PROGRESS', 'APIConnectionError: timeout')], 2)


def test_customer_who_gave_up_is_not_charged_later(bank, shop):
    bank.is_down = True
    assert pay(shop.pay).status == 503
    end_lease()
    shop.pay.recover()
    assert sql(RECORDS) == [('IN_PROGRESS', 'APIConnectionError: connection refused')]
    assert sql("SELECT dedup_until - created_at <= '5 min' FROM idem.idempotency") == [(True,)]
    bank.is_down = False
    end_window(shop.pay)
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, sql('SELECT state FROM payment'), bank.providers.intents) == (202, [('UNKNOWN',)], [])


@pytest.mark.parametrize(('hours', 'row_before', 'status', 'row_after'), [
    (23, 'UNKNOWN', 202, 'UNKNOWN'), (25, 'UNKNOWN', 402, 'declined'), (25, 'succeeded', 202, 'succeeded'),
])
def test_payment_that_stripe_lacks_is_declined_after_a_day(bank, shop, hours, row_before, status, row_after):
    bank.providers.faults = ['503']
    pay(shop.pay)
    end_window(shop.pay)
    sql(f"""UPDATE idem.idempotency SET unknown_at = now() - interval '{hours} hours';
            UPDATE payment SET state = '{row_before}'""")
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, sql('SELECT state FROM payment')) == (status, [(row_after,)])


@pytest.mark.parametrize('has_webhook', [False, True])
def test_kept_500_is_settled_by_a_search(bank, shop, has_webhook):
    bank.providers.faults = ['kept 500']
    assert pay(shop.pay).status == 503
    if has_webhook:
        deliver_webhook(shop, 'payment_intent.succeeded', bank.providers.intents[0])
    end_window(shop.pay)
    assert sql('SELECT state FROM payment') == [('succeeded' if has_webhook else 'UNKNOWN',)]
    sql("UPDATE idem.idempotency SET unknown_at = now() - interval '2 days'")
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, len(bank.providers.intents)) == (201, 1)
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [('succeeded',)]


def test_webhook_that_comes_first_stays(bank, shop):
    def overtaken(attempt, seconds):
        result = shop.send(attempt, seconds)
        deliver_webhook(shop, 'payment_intent.succeeded', bank.providers.intents[0])
        return result

    pay(replace(shop.pay, send=overtaken), 'pm_usBankAccount_processing')
    for kind in 'payment_intent.succeeded', 'payment_intent.payment_failed', 'payment_intent.created':
        deliver_webhook(shop, kind, bank.providers.intents[0])
    deliver_webhook(shop, 'payment_intent.succeeded', {'object': 'payment_intent', 'metadata': {}})
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [('succeeded',)]


def test_each_order_is_charged_once_and_its_response_is_replayed(bank, shop):
    assert [check_out(shop, 'a'), check_out(shop, 'a')] == [(201, 'succeeded')] * 2
    assert check_out(shop, 'b') == HAS_PAYMENT
    assert check_out(shop, 'b', order=OTHER_ORDER) == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS), sql(PAID_TWICE)) == (2, [('succeeded',)] * 2, [])


@pytest.mark.parametrize('fault', ['reset', '503'])     # the first has charged, and the second has not
@pytest.mark.parametrize('keeps_key', [False, True])
def test_reload_after_a_503_does_not_charge_again(bank, shop, fault, keeps_key):
    bank.providers.faults = [fault]
    assert check_out(shop, 'a') == (503, 'operation_in_progress')
    if keeps_key:
        assert check_out(shop, 'a', 'pm_card_mastercard') == (409, 'idempotency_key_reused')
    reloaded = check_out(shop, 'b', 'pm_card_mastercard')
    end_lease()
    shop.pay.recover()
    assert (charges(bank), sql(PAYMENTS), sql(EVENTS)) == (1, [('succeeded',)], [('succeeded',)])
    assert (reloaded, check_out(shop, 'a')) == (HAS_PAYMENT, (201, 'succeeded'))


@pytest.mark.parametrize('isolation', ['read committed', 'repeatable read', 'serializable'])
def test_two_tabs_make_one_charge(bank, shop, monkeypatch, isolation):
    def tab(key):
        for _ in range(100):
            with suppress(idem.Unavailable):    # a serialization failure, after which the client retries
                return check_out(shop, key)
        raise AssertionError('the database stays unavailable')

    monkeypatch.setenv('PGOPTIONS', '-c default_transaction_isolation=' + isolation.replace(' ', r'\ '))
    with ThreadPoolExecutor() as threads, psycopg.connect() as gate:
        gate.execute('LOCK payment IN SHARE MODE')      # no tab inserts its payment until both have their snapshots
        tabs = [threads.submit(tab, key) for key in 'ab']
        wait_until('both tabs wait', lambda: sql('SELECT count(*) FROM pg_locks WHERE NOT granted') == [(2,)])
    assert (charges(bank), sql(PAYMENTS)) == (1, [('succeeded',)])
    assert sorted(tab.result() for tab in tabs) == [(201, 'succeeded'), HAS_PAYMENT]


def test_order_that_is_cancelled_or_does_not_exist_is_not_charged(bank, shop):
    sql(f"UPDATE orders SET state = 'cancelled' WHERE order_id = '{ORDER}'")
    assert check_out(shop, 'a') == (409, 'order_not_open')
    assert check_out(shop, 'b', order=NO_ORDER) == (409, 'order_not_open')
    assert (bank.providers.requests, sql(PAYMENTS), sql(RECORDS)) == (0, [], [])


def test_another_card_pays_after_a_decline(bank, shop):
    assert check_out(shop, 'a', 'pm_card_chargeDeclined') == (402, 'declined')
    assert check_out(shop, 'b') == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS), sql(PAID_TWICE)) == (1, [('declined',), ('succeeded',)], [])


def test_abandoned_payment_blocks_its_order_until_its_intent_is_canceled(bank, shop):
    assert check_out(shop, 'a', 'pm_card_authenticationRequired') == (201, 'requires_action')
    assert check_out(shop, 'b') == HAS_PAYMENT
    intent = bank.providers.intents[0]
    shop.intents(60).cancel(intent['id'])
    for _ in range(2):
        deliver_webhook(shop, f'payment_intent.{intent["status"]}', intent)
    assert check_out(shop, 'b') == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS)) == (1, [('declined',), ('succeeded',)])
    assert sql(EVENTS) == [('requires_action',), ('declined',), ('succeeded',)]


def test_late_webhook_records_a_second_charge_and_the_runbook_finds_it(bank, shop):
    check_out(shop, 'a', 'pm_card_authenticationRequired')
    deliver_webhook(shop, 'payment_intent.payment_failed', bank.providers.intents[0])
    assert [check_out(shop, 'b'), check_out(shop, 'c', order=OTHER_ORDER)] == [(201, 'succeeded')] * 2
    deliver_webhook(shop, 'payment_intent.succeeded', bank.providers.intents[0])
    [(order, payments, states)] = sql(PAID_TWICE)
    assert (str(order), states) == (ORDER, ['succeeded', 'succeeded'])
    assert [(payment,) for payment in payments] == sql(
        "SELECT resource_id FROM idem.idempotency WHERE idempotency_key IN ('a', 'b') ORDER BY 1")


def test_unknown_payment_blocks_its_order_until_an_operator_updates_its_row(bank, shop):
    bank.providers.faults = ['503']
    check_out(shop, 'a')
    end_window(shop.pay)
    assert (sql(PAYMENTS), check_out(shop, 'b')) == ([('UNKNOWN',)], HAS_PAYMENT)
    sql("""SELECT idem_resolve(42, 'a', 'not_applied', '{"charges": 0}', 402, '{"state": "declined"}')""")
    assert (check_out(shop, 'a'), check_out(shop, 'b')) == ((402, 'declined'), HAS_PAYMENT)
    sql("UPDATE payment SET state = 'declined'")
    assert (check_out(shop, 'b'), charges(bank)) == ((201, 'succeeded'), 1)


def schedule_sms(phone='+15005550006'):
    listing = run_listings('scheduled-calls.md', 'Schedule an SMS')
    order = json.dumps({'id': 'order-8812', 'customer': 7, 'phone': phone}).encode()
    for offset in range(2):
        listing.inbox.handle(idem.Message('t', 0, offset, 'event', None, order, {'ce_type': 'order-placed'}))
    assert sql('SELECT balance FROM wallet') == [(50,)]
    return listing.sms


@pytest.mark.parametrize('wrong', [{'customer': True}, {'customer': [7]}, {'customer': '7'}, {'id': [1]}, {'phone': 1}])
def test_value_of_the_wrong_type_makes_a_dead_letter(bank, wrong):
    order = json.dumps({'id': 'a', 'customer': 7, 'phone': '+15005550006'} | wrong).encode()
    inbox = run_listings('scheduled-calls.md', 'Schedule an SMS').inbox
    inbox.handle(idem.Message('t', 0, 0, 'event', None, order, {'ce_type': 'order-placed'}))
    assert sql("SELECT state, split_part(error, ':', 1) FROM idem.dead_letter") == [('dead', 'ValueError')]
    assert (sql('SELECT balance FROM wallet'), sql(RECORDS)) == ([(0,)], [])


@pytest.mark.parametrize(('retention', 'messages'), [(None, 2), (timedelta(days=40), 1)])
def test_monthly_key_needs_a_retention_of_over_a_month(bank, retention, messages):
    sms = replace(run_listings('scheduled-calls.md', 'Schedule an SMS').sms,
                  timeout=timedelta(minutes=2), retention=retention)
    for _ in range(2):
        with psycopg.connect() as db:
            sms.schedule(db, 'system:billing', '42:2027-01', context={'phone': '+15005550006'})
        sms.recover()
        sql("""UPDATE idem.idempotency SET expires_at = expires_at - interval '31 days',
                   response_expires_at = response_expires_at - interval '31 days',
                   sweep_at = sweep_at - interval '31 days'""")
    assert len(bank.providers.messages) == messages


@pytest.mark.parametrize(('refuses', 'fault', 'status', 'state'), [
    (False, 'down', 202, 'UNKNOWN'), (True, 'down', 424, 'COMPLETED'), (True, 'reset', 202, 'UNKNOWN'),
])
def test_run_without_a_window_may_refuse_a_call_that_could_not_connect(bank, refuses, fault, status, state):
    def send(attempt, seconds):
        try:
            return listing.send(attempt, seconds)
        except idem.NotSent as error:
            if refuses and isinstance(error.__cause__, requests.ConnectionError):
                return {'refusal': 'no connection'}
            raise

    def run(key):
        return sms.run(42, key, b'{}', {'phone': '+15005550006'}).status

    listing = run_listings('scheduled-calls.md', 'Schedule an SMS')
    sms = replace(listing.sms, timeout=timedelta(minutes=2), send=send,
                  prepare=lambda *_: None, settle=lambda *_: None, unknown=lambda *_: None,
                  respond=lambda _, result: idem.Response.json(424 if 'refusal' in result else 201, result))
    bank.is_down, bank.providers.faults = fault == 'down', ['reset'] if fault == 'reset' else []
    assert (run('a'), sql('SELECT state FROM idem.idempotency')) == (status, [(state,)])
    bank.is_down = False
    assert run('a') == status
    assert len(bank.providers.messages) == (1 if fault == 'reset' else 0)
    if status == 424:
        assert (run('b'), len(bank.providers.messages)) == (201, 1)


def test_refused_connection_after_a_lost_answer_is_no_decline(bank, shop):
    bank.providers.faults = ['reset']
    check_out(shop, 'a')
    end_lease()
    bank.is_down = True
    assert (check_out(shop, 'a'), sql(PAYMENTS), charges(bank)) == ((503, 'operation_in_progress'), [('PENDING',)], 1)


def test_sms_that_never_arrived_goes_out_after_idem_retry(bank):
    def not_sent(_):
        raise idem.NotSent

    sms = replace(schedule_sms(), timeout=timedelta(minutes=2))
    # A worker marks the call, and is killed before it sends.
    sql("SELECT idem_before_call(principal_id, idempotency_key, attempt, '10 s') FROM idem_claim_stale('sms')")
    end_lease()
    sms.recover()
    sms.reconcile(lambda _: None)
    with pytest.raises(ExceptionGroup):
        sms.reconcile(not_sent)
    sms.recover()
    assert (sql('SELECT state FROM idem.idempotency'), bank.providers.requests) == ([('UNKNOWN',)], 0)

    retry = listings_of('docs/troubleshooting.md', 'Send UNKNOWN calls again', 'sql')[-1]
    sql("UPDATE idem.idempotency SET unknown_at = '2026-11-30 15:00+00'")
    assert sql(retry) == [(1,)]
    sms.recover()
    assert (sql(RESPONSES), len(bank.providers.messages)) == ([(201, {'receipt': 'SM1'})], 1)


def test_sms_goes_out_after_an_outage(bank):
    sms = schedule_sms()
    bank.providers.faults = ['429', '401', '400']
    for is_down, reason in [(True, 'ConnectionError: connection refused'), (False, 'TwilioRestException: HTTP 429'),
                            (False, 'TwilioRestException: HTTP 401'), (False, 'TwilioRestException: HTTP 400')]:
        bank.is_down = is_down
        sms.recover(limit=1)
        assert sql(RECORDS) == [('IN_PROGRESS', f'not sent: {reason}')]
        end_lease()
    sms.recover()
    assert (sql(RECORDS)[0][0], len(bank.providers.messages)) == ('COMPLETED', 1)
    assert sql(RESPONSES) == [(201, {'receipt': bank.providers.messages[0]['sid']})]


@pytest.mark.parametrize(('fault', 'reason'), [
    ('reset', 'ConnectionError'), ('hang', 'ReadTimeout'), ('kept 500', 'TwilioRestException: HTTP 500'),
])
def test_sms_that_may_have_gone_out_is_not_repeated(bank, fault, reason):
    sms = replace(schedule_sms(), timeout=timedelta(seconds=5))
    bank.providers.faults = [fault]
    sms.recover()
    assert (sql(RECORDS), bank.providers.requests) == ([('UNKNOWN', reason)], 1)


@pytest.mark.parametrize(('phone', 'code'), [('no number', 21211), ('+15005550003', 21408), ('+15005550004', 21610)])
def test_sms_to_a_bad_number_is_stored_as_a_refusal_and_logged(bank, caplog, phone, code):
    schedule_sms(phone).recover()
    assert (sql(RECORDS), bank.providers.messages) == ([('COMPLETED', None)], [])
    assert sql(RESPONSES) == [(422, {'refusal': code})]
    assert f'with code {code}' in caplog.text


def test_sms_from_a_bad_sender_stays_due_and_is_logged(bank, caplog, monkeypatch):
    monkeypatch.setenv('SMS_SENDER', '+15005550007')
    schedule_sms().recover(limit=1)
    assert sql(RECORDS) == [('IN_PROGRESS', 'not sent: TwilioRestException: HTTP 400')]
    assert 'with code 21606' in caplog.text
