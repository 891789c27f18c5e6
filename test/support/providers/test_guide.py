"""The listings of docs/calls.md and docs/scheduled-calls.md, and the repairs of their calls, as the manual has them.

test/t/calls/provider_sdks.pl runs this.
"""

import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import idem
import psycopg
import pytest
import requests
from bank import Bank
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
ORDER_STATE = f"SELECT state FROM orders WHERE order_id = '{ORDER}'"
ISOLATIONS = 'read committed', 'repeatable read', 'serializable'


def sql(statement):
    with psycopg.connect() as db:
        cursor = db.execute(statement)
        return cursor.fetchall() if cursor.description else []


def run_listings(page, *headings, **names):
    for heading in headings:
        exec(listing_of(f'docs/{page}', heading, 'python'), names)
    return SimpleNamespace(**names)


@contextmanager
def serving(server, monkeypatch):
    """Every request of the listings goes to loopback: to the server, or while it is down to a port that refuses it."""
    def send(session, request, **options):
        port = closed.getsockname()[1] if server.is_down else server.server_port
        request.url = f'http://127.0.0.1:{port}{request.path_url}'
        return real_send(session, request, **options | {'proxies': {}})

    real_send = requests.Session.send
    monkeypatch.setattr(requests.Session, 'send', send)
    with server, socket.socket() as closed:
        closed.bind(('127.0.0.1', 0))
        server.is_down = False
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture(autouse=True)
def tables():
    sql("""SELECT idem.test_reset(); DROP TABLE IF EXISTS orders, payment, wallet;
           CREATE TABLE wallet AS SELECT 7 AS customer, 0 AS balance""")


@pytest.fixture
def gateway(monkeypatch):
    for name in 'TWILIO_ACCOUNT_SID', 'TWILIO_AUTH_TOKEN', 'SMS_SENDER':
        monkeypatch.setenv(name, 'test')
    with serving(Mock(), monkeypatch) as server:
        yield server


@pytest.fixture
def bank(monkeypatch):
    with serving(Bank(), monkeypatch) as server:
        monkeypatch.setenv('BANK_URL', f'http://127.0.0.1:{server.server_port}')
        monkeypatch.setenv('BANK_SECRET', 'test')
        yield server


@pytest.fixture
def shop(bank):
    sql(listing_of('docs/requests.md', 'A complete handler', 'sql') + listing_of('docs/calls.md', 'A payment', 'sql'))
    sql(f"INSERT INTO orders (order_id, customer) VALUES ('{ORDER}', 42), ('{OTHER_ORDER}', 42)")
    listing = run_listings('calls.md', 'A payment', 'One charge for each order', 'Unknown outcomes', 'A webhook',
                           verified_charge=lambda body, _: json.loads(body))
    # A busy machine can miss the listing's deadline.
    listing.pay = listing.checkout.__globals__['pay'] = replace(listing.pay, timeout=timedelta(minutes=2))
    return listing


def pay(call, card='visa'):
    return call.run(42, 'k', b'{}', context={'order': ORDER, 'amount': 4990, 'method': card})


def check_out(shop, key, card='visa', order=ORDER):
    """Returns the status, with the code of a refusal or else the payment's state."""
    response = shop.checkout(42, key, json.dumps({'card': card}).encode(), order, 4990, card)
    document = json.loads(response.body)
    return response.status, document.get('code') or document['state']


def cancel(shop):
    """Returns the code of a refusal, or else 'cancelled'."""
    try:
        shop.cancel_order(ORDER)
    except shop.Conflict as refusal:
        return str(refusal)
    return 'cancelled'


def retrying(action, *arguments):
    for _ in range(100):
        with suppress(idem.Unavailable):    # a serialization failure, after which the client retries
            return action(*arguments)
    raise AssertionError('the database stays unavailable')


def set_isolation(monkeypatch, isolation):
    monkeypatch.setenv('PGOPTIONS', '-c default_transaction_isolation=' + isolation.replace(' ', r'\ '))


def waiting():
    return sql('SELECT count(*) FROM pg_locks WHERE NOT granted')[0][0]


def charges(bank):
    return sum(charge['state'] == 'succeeded' for charge in bank.charges)


def end_lease():
    sql("SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency WHERE state <> 'COMPLETED'")


def end_window(call):
    sql('UPDATE idem.idempotency SET dedup_until = now()')
    end_lease()
    call.recover()


def deliver_webhook(shop, charge, state):
    shop.receive(json.dumps(charge | {'state': state}).encode(), 'signature')


@pytest.mark.parametrize(('card', 'status', 'state'), [
    ('visa', 201, 'succeeded'), ('debit', 201, 'processing'), ('expired', 402, 'declined'),
])
def test_definite_answer(bank, shop, card, status, state):
    response = pay(shop.pay, card)
    assert (response.status, json.loads(response.body)['state'], bank.requests) == (status, state, 1)
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [(state,)]
    assert [(*row, 4990) for row in sql('SELECT call_key FROM payment')] == [
        (charge['key'], charge['amount']) for charge in bank.charges]


def test_refusal_after_a_lost_answer_is_no_decline(bank, shop):
    bank.faults = ['reset', '429', '401', '400', '503']
    assert pay(shop.pay).status == 503
    for status in 429, 401, 400, 503:
        end_lease()
        shop.pay.recover()
        assert sql(RECORDS) == [('IN_PROGRESS', f'HTTPError: HTTP {status}')]
    end_lease()
    assert pay(shop.pay).status == 201
    assert (bank.requests, len(bank.charges), sql(EVENTS)) == (6, 1, [('succeeded',)])


def test_send_gets_the_deadline_and_does_not_retry(bank, shop):
    bank.faults = ['503', 'hang']
    pay(shop.pay)
    end_lease()
    replace(shop.pay, timeout=timedelta(seconds=5)).recover()
    assert (sql(RECORDS), bank.requests) == ([('IN_PROGRESS', 'ReadTimeout')], 2)


def test_customer_who_gave_up_is_not_charged_later(bank, shop):
    bank.is_down = True
    assert pay(shop.pay).status == 503
    end_lease()
    shop.pay.recover()
    assert sql(RECORDS) == [('IN_PROGRESS', 'ConnectionError: connection refused')]
    assert sql("SELECT dedup_until - created_at <= '5 min' FROM idem.idempotency") == [(True,)]
    bank.is_down = False
    end_window(shop.pay)
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, sql('SELECT state FROM payment'), bank.charges) == (202, [('UNKNOWN',)], [])


@pytest.mark.parametrize(('hours', 'row_before', 'status', 'row_after'), [
    (23, 'UNKNOWN', 202, 'UNKNOWN'), (25, 'UNKNOWN', 402, 'declined'), (25, 'succeeded', 202, 'succeeded'),
])
def test_payment_that_the_bank_lacks_is_declined_after_a_day(bank, shop, hours, row_before, status, row_after):
    bank.faults = ['503']
    pay(shop.pay)
    end_window(shop.pay)
    sql(f"""UPDATE idem.idempotency SET unknown_at = now() - interval '{hours} hours';
            UPDATE payment SET state = '{row_before}'""")
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, sql('SELECT state FROM payment')) == (status, [(row_after,)])


@pytest.mark.parametrize('fault', ['401', '404', '503'])
def test_status_query_that_fails_declines_nothing(bank, shop, fault):
    bank.faults = ['reset', fault]
    pay(shop.pay)
    end_window(shop.pay)
    sql("UPDATE idem.idempotency SET unknown_at = now() - interval '2 days'")
    with pytest.raises(ExceptionGroup):
        shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, sql(PAYMENTS), bank.requests) == (202, [('UNKNOWN',)], 2)


@pytest.mark.parametrize('state', ['succeeded', 'declined', 'refunded'])
def test_unknown_leaves_a_settled_row_alone(bank, shop, state):
    bank.faults = ['reset']
    pay(shop.pay)
    sql(f"UPDATE payment SET state = '{state}'")
    end_window(shop.pay)
    assert (sql('SELECT state FROM idem.idempotency'), sql(PAYMENTS)) == ([('UNKNOWN',)], [(state,)])


@pytest.mark.parametrize('has_webhook', [False, True])
def test_kept_500_is_settled_by_the_status_query(bank, shop, has_webhook):
    bank.faults = ['kept 500']
    assert pay(shop.pay).status == 503
    if has_webhook:
        deliver_webhook(shop, bank.charges[0], 'succeeded')
    end_window(shop.pay)
    assert sql('SELECT state FROM payment') == [('succeeded' if has_webhook else 'UNKNOWN',)]
    sql("UPDATE idem.idempotency SET unknown_at = now() - interval '2 days'")
    shop.pay.reconcile(shop.ask)
    assert (pay(shop.pay).status, len(bank.charges)) == (201, 1)
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [('succeeded',)]


def test_webhook_that_comes_first_stays(bank, shop):
    def overtaken(attempt, seconds):
        result = shop.send(attempt, seconds)
        deliver_webhook(shop, bank.charges[0], 'succeeded')
        return result

    pay(replace(shop.pay, send=overtaken), 'debit')
    for state in 'succeeded', 'declined', 'processing':
        deliver_webhook(shop, bank.charges[0], state)
    deliver_webhook(shop, {'key': 'of another service'}, 'succeeded')
    assert sql('SELECT state FROM payment') == sql(EVENTS) == [('succeeded',)]


@pytest.mark.parametrize('before', ['PENDING', 'UNKNOWN', 'processing'])
@pytest.mark.parametrize('outcome', ['succeeded', 'declined'])
def test_webhook_settles_an_open_row_once(bank, shop, before, outcome):
    pay(shop.pay, 'debit')
    sql(f"UPDATE payment SET state = '{before}'")
    for _ in range(2):
        deliver_webhook(shop, bank.charges[0], outcome)
    assert (sql(PAYMENTS), sql(EVENTS)) == ([(outcome,)], [('processing',), (outcome,)])
    call_id = "SELECT encode(sha256(convert_to(call_key, 'UTF8')), 'hex') FROM payment"
    assert sql("SELECT payload ->> 'call_id' FROM idem.outbox") == sql(call_id) * 2


@pytest.mark.parametrize('state', ['succeeded', 'declined'])
def test_late_webhook_does_not_undo_a_refund(bank, shop, state):
    pay(shop.pay)
    sql("UPDATE payment SET state = 'refunded'")
    deliver_webhook(shop, bank.charges[0], state)
    assert (sql(PAYMENTS), sql(EVENTS)) == ([('refunded',)], [('succeeded',)])


def test_each_order_is_charged_once_and_its_response_is_replayed(bank, shop):
    assert [check_out(shop, 'a'), check_out(shop, 'a')] == [(201, 'succeeded')] * 2
    assert check_out(shop, 'b') == HAS_PAYMENT
    assert check_out(shop, 'a', order=OTHER_ORDER) == (409, 'idempotency_key_reused')
    assert check_out(shop, 'b', order=OTHER_ORDER) == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS), sql(PAID_TWICE)) == (2, [('succeeded',)] * 2, [])


@pytest.mark.parametrize('fault', ['reset', '503'])     # the first has charged, and the second has not
@pytest.mark.parametrize('keeps_key', [False, True])
def test_reload_after_a_503_does_not_charge_again(bank, shop, fault, keeps_key):
    bank.faults = [fault]
    assert check_out(shop, 'a') == (503, 'operation_in_progress')
    if keeps_key:
        assert check_out(shop, 'a', 'mastercard') == (409, 'idempotency_key_reused')
    reloaded = check_out(shop, 'b', 'mastercard')
    end_lease()
    shop.pay.recover()
    assert (charges(bank), sql(PAYMENTS), sql(EVENTS)) == (1, [('succeeded',)], [('succeeded',)])
    assert (reloaded, check_out(shop, 'a')) == (HAS_PAYMENT, (201, 'succeeded'))


@pytest.mark.parametrize('isolation', ISOLATIONS)
def test_two_tabs_make_one_charge(bank, shop, monkeypatch, isolation):
    set_isolation(monkeypatch, isolation)
    with ThreadPoolExecutor() as threads, psycopg.connect() as gate:
        gate.execute('LOCK payment IN SHARE MODE')      # no tab inserts its payment until both have their snapshots
        tabs = [threads.submit(retrying, check_out, shop, key) for key in 'ab']
        wait_until('both tabs wait', lambda: waiting() == 2)
    assert (charges(bank), sql(PAYMENTS)) == (1, [('succeeded',)])
    assert sorted(tab.result() for tab in tabs) == [(201, 'succeeded'), HAS_PAYMENT]


def test_order_that_is_cancelled_or_does_not_exist_is_not_charged(bank, shop):
    assert [cancel(shop), cancel(shop)] == ['cancelled', 'order_not_open']
    assert sql('SELECT event_type FROM idem.outbox') == [('order-cancelled',)]
    assert check_out(shop, 'a') == (409, 'order_not_open')
    assert check_out(shop, 'b', order=NO_ORDER) == (409, 'order_not_open')
    assert (bank.requests, sql(PAYMENTS), sql(RECORDS)) == (0, [], [])


def test_order_is_not_cancelled_while_recovery_can_charge_it(bank, shop):
    bank.faults = ['503']
    assert (check_out(shop, 'a'), charges(bank)) == ((503, 'operation_in_progress'), 0)
    assert cancel(shop) == 'order_has_payment'
    end_lease()
    shop.pay.recover()
    assert (charges(bank), cancel(shop), sql(ORDER_STATE)) == (1, 'order_has_payment', [('placed',)])


def test_order_is_cancelled_once_its_payment_is_declined(bank, shop):
    check_out(shop, 'a', 'debit')
    assert cancel(shop) == 'order_has_payment'
    deliver_webhook(shop, bank.charges[0], 'declined')
    assert (cancel(shop), sql(ORDER_STATE)) == ('cancelled', [('cancelled',)])


def race_with_prepare(shop, cancellation):
    """Starts the cancellation while a `prepare` has the order's lock, and returns the results of both."""
    with ThreadPoolExecutor() as threads, psycopg.connect() as gate:
        gate.execute('LOCK payment IN SHARE MODE')
        paid = threads.submit(retrying, check_out, shop, 'a')
        wait_until('prepare waits to insert its payment', lambda: waiting() == 1)
        cancelled = threads.submit(retrying, cancellation, shop)
        wait_until('the cancellation waits', lambda: waiting() == 2 or cancelled.done())
    return paid.result(), cancelled.result()


@pytest.mark.parametrize('isolation', ISOLATIONS)
def test_cancellation_that_waits_for_prepare_is_refused(bank, shop, monkeypatch, isolation):
    set_isolation(monkeypatch, isolation)
    assert race_with_prepare(shop, cancel) == ((201, 'succeeded'), 'order_has_payment')
    assert (charges(bank), sql(ORDER_STATE)) == (1, [('placed',)])


def test_cancellation_in_a_single_update_loses_that_race(bank, shop):
    race_with_prepare(shop, lambda _: sql(f"""
        UPDATE orders SET state = 'cancelled' WHERE order_id = '{ORDER}' AND state = 'placed'
        AND NOT EXISTS (SELECT FROM payment WHERE order_id = '{ORDER}' AND state <> 'declined')"""))
    assert (charges(bank), sql(ORDER_STATE)) == (1, [('cancelled',)])


@pytest.mark.parametrize('isolation', ISOLATIONS)
def test_prepare_that_waits_for_a_cancellation_is_refused(bank, shop, monkeypatch, isolation):
    set_isolation(monkeypatch, isolation)
    with ThreadPoolExecutor() as threads, psycopg.connect() as gate:
        gate.execute('LOCK payment')
        cancelled = threads.submit(retrying, cancel, shop)
        wait_until('the cancellation waits to look for a payment', lambda: waiting() == 1 or cancelled.done())
        paid = threads.submit(retrying, check_out, shop, 'a')
        wait_until('prepare waits', lambda: waiting() == 2 or paid.done())
    assert (cancelled.result(), paid.result(), bank.requests) == ('cancelled', (409, 'order_not_open'), 0)


@pytest.mark.parametrize(('checks_amount', 'charged'), [(False, [4990]), (True, [])])
def test_amount_that_changes_before_prepare_needs_a_check_there(bank, shop, checks_amount, charged):
    def prepare(db, attempt):
        shop.prepare(db, attempt)
        (amount,) = db.execute('SELECT amount FROM orders WHERE order_id = %s', [ORDER]).fetchone()
        if checks_amount and amount != attempt.context['amount']:
            raise shop.Conflict('amount_changed')

    sql('ALTER TABLE orders ADD amount integer DEFAULT 4990')
    with shop.database.transaction() as db:     # after the handler has looked up 4990
        shop.lock_unpaid_order(db, ORDER)
        db.execute('UPDATE orders SET amount = 9990 WHERE order_id = %s', [ORDER])
    with suppress(shop.Conflict):
        pay(replace(shop.pay, prepare=prepare))
    assert [charge['amount'] for charge in bank.charges] == charged


def test_another_card_pays_after_a_decline(bank, shop):
    assert check_out(shop, 'a', 'expired') == (402, 'declined')
    assert check_out(shop, 'b') == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS), sql(PAID_TWICE)) == (1, [('declined',), ('succeeded',)], [])


def test_processing_payment_blocks_its_order_until_the_bank_declines_it(bank, shop):
    assert check_out(shop, 'a', 'debit') == (201, 'processing')
    assert check_out(shop, 'b') == HAS_PAYMENT
    for _ in range(2):
        deliver_webhook(shop, bank.charges[0], 'declined')
    assert check_out(shop, 'b') == (201, 'succeeded')
    assert (charges(bank), sql(PAYMENTS)) == (1, [('declined',), ('succeeded',)])
    assert sql(EVENTS) == [('processing',), ('declined',), ('succeeded',)]


def test_late_webhook_records_a_second_charge_and_the_runbook_finds_it(bank, shop):
    check_out(shop, 'a', 'debit')
    deliver_webhook(shop, bank.charges[0], 'declined')
    assert [check_out(shop, 'b'), check_out(shop, 'c', order=OTHER_ORDER)] == [(201, 'succeeded')] * 2
    deliver_webhook(shop, bank.charges[0], 'succeeded')
    [(order, payments, states)] = sql(PAID_TWICE)
    assert (str(order), states) == (ORDER, ['succeeded', 'succeeded'])
    assert [(payment,) for payment in payments] == sql(
        "SELECT resource_id FROM idem.idempotency WHERE idempotency_key IN ('a', 'b') ORDER BY 1")


def test_unknown_payment_blocks_its_order_until_an_operator_updates_its_row(bank, shop):
    bank.faults = ['503']
    check_out(shop, 'a')
    end_window(shop.pay)
    assert (sql(PAYMENTS), check_out(shop, 'b')) == ([('UNKNOWN',)], HAS_PAYMENT)
    sql("""SELECT idem_resolve(42, 'a', 'not_applied', '{"charges": 0}', 402, '{"state": "declined"}')""")
    assert (check_out(shop, 'a'), check_out(shop, 'b')) == ((402, 'declined'), HAS_PAYMENT)
    sql("UPDATE payment SET state = 'declined'")
    assert (check_out(shop, 'b'), charges(bank)) == ((201, 'succeeded'), 1)


def test_refused_connection_after_a_lost_answer_is_no_decline(bank, shop):
    bank.faults = ['reset']
    check_out(shop, 'a')
    end_lease()
    bank.is_down = True
    assert (check_out(shop, 'a'), sql(PAYMENTS), charges(bank)) == ((503, 'operation_in_progress'), [('PENDING',)], 1)


def schedule_sms(phone='+15005550006'):
    listing = run_listings('scheduled-calls.md', 'Schedule an SMS')
    order = json.dumps({'id': 'order-8812', 'customer': 7, 'phone': phone}).encode()
    for offset in range(2):
        listing.inbox.handle(idem.Message('t', 0, offset, 'event', None, order, {'ce_type': 'order-placed'}))
    assert sql('SELECT balance FROM wallet') == [(50,)]
    return listing.sms


@pytest.mark.parametrize('wrong', [{'customer': True}, {'customer': [7]}, {'customer': '7'}, {'id': [1]}, {'phone': 1}])
def test_value_of_the_wrong_type_makes_a_dead_letter(gateway, wrong):
    order = json.dumps({'id': 'a', 'customer': 7, 'phone': '+15005550006'} | wrong).encode()
    inbox = run_listings('scheduled-calls.md', 'Schedule an SMS').inbox
    inbox.handle(idem.Message('t', 0, 0, 'event', None, order, {'ce_type': 'order-placed'}))
    assert sql("SELECT state, split_part(error, ':', 1) FROM idem.dead_letter") == [('dead', 'ValueError')]
    assert (sql('SELECT balance FROM wallet'), sql(RECORDS)) == ([(0,)], [])


@pytest.mark.parametrize(('retention', 'messages'), [(None, 1), (timedelta(days=3), 2)])
def test_monthly_key_outlasts_its_month_by_default(gateway, retention, messages):
    sms = replace(run_listings('scheduled-calls.md', 'Schedule an SMS').sms,
                  timeout=timedelta(minutes=2), retention=retention)
    for _ in range(2):
        with psycopg.connect() as db:
            sms.schedule(db, 'system:billing', '42:2027-01', context={'phone': '+15005550006'})
        sms.recover()
        sql("""UPDATE idem.idempotency SET expires_at = expires_at - interval '31 days',
                   response_expires_at = response_expires_at - interval '31 days',
                   sweep_at = sweep_at - interval '31 days'""")
    assert len(gateway.providers.messages) == messages


@pytest.mark.parametrize(('refuses', 'fault', 'status', 'state'), [
    (False, 'down', 202, 'UNKNOWN'), (True, 'down', 424, 'COMPLETED'), (True, 'reset', 202, 'UNKNOWN'),
])
def test_run_without_a_window_may_refuse_a_call_that_could_not_connect(gateway, refuses, fault, status, state):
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
    gateway.is_down, gateway.providers.faults = fault == 'down', ['reset'] if fault == 'reset' else []
    assert (run('a'), sql('SELECT state FROM idem.idempotency')) == (status, [(state,)])
    gateway.is_down = False
    assert run('a') == status
    assert len(gateway.providers.messages) == (1 if fault == 'reset' else 0)
    if status == 424:
        assert (run('b'), len(gateway.providers.messages)) == (201, 1)


def test_sms_that_never_arrived_goes_out_after_idem_retry(gateway):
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
    assert (sql('SELECT state FROM idem.idempotency'), gateway.providers.requests) == ([('UNKNOWN',)], 0)

    retry = listings_of('docs/troubleshooting.md', 'Send UNKNOWN calls again', 'sql')[-1]
    sql("UPDATE idem.idempotency SET unknown_at = '2026-11-30 15:00+00'")
    assert sql(retry) == [(1,)]
    sms.recover()
    assert (sql(RESPONSES), len(gateway.providers.messages)) == ([(201, {'receipt': 'SM1'})], 1)


def test_sms_goes_out_after_an_outage(gateway):
    sms = schedule_sms()
    gateway.providers.faults = ['429', '401', '400']
    for is_down, reason in [(True, 'ConnectionError: connection refused'), (False, 'TwilioRestException: HTTP 429'),
                            (False, 'TwilioRestException: HTTP 401'), (False, 'TwilioRestException: HTTP 400')]:
        gateway.is_down = is_down
        sms.recover(limit=1)
        assert sql(RECORDS) == [('IN_PROGRESS', f'not sent: {reason}')]
        end_lease()
    sms.recover()
    assert (sql(RECORDS)[0][0], len(gateway.providers.messages)) == ('COMPLETED', 1)
    assert sql(RESPONSES) == [(201, {'receipt': gateway.providers.messages[0]['sid']})]


@pytest.mark.parametrize(('fault', 'reason'), [
    ('reset', 'ConnectionError'), ('hang', 'ReadTimeout'), ('kept 500', 'TwilioRestException: HTTP 500'),
])
def test_sms_that_may_have_gone_out_is_not_repeated(gateway, fault, reason):
    sms = replace(schedule_sms(), timeout=timedelta(seconds=5))
    gateway.providers.faults = [fault]
    sms.recover()
    assert (sql(RECORDS), gateway.providers.requests) == ([('UNKNOWN', reason)], 1)


@pytest.mark.parametrize(('phone', 'code'), [('no number', 21211), ('+15005550003', 21408), ('+15005550004', 21610)])
def test_sms_to_a_bad_number_is_stored_as_a_refusal_and_logged(gateway, caplog, phone, code):
    schedule_sms(phone).recover()
    assert (sql(RECORDS), gateway.providers.messages) == ([('COMPLETED', None)], [])
    assert sql(RESPONSES) == [(422, {'refusal': code})]
    assert f'with code {code}' in caplog.text


def test_sms_from_a_bad_sender_stays_due_and_is_logged(gateway, caplog, monkeypatch):
    monkeypatch.setenv('SMS_SENDER', '+15005550007')
    schedule_sms().recover(limit=1)
    assert sql(RECORDS) == [('IN_PROGRESS', 'not sent: TwilioRestException: HTTP 400')]
    assert 'with code 21606' in caplog.text
