"""The service of docs/tenants.md, and the cases that it must pass in each layout.

Its two tenants have the same customer, invoice and idempotency key.
"""

import json
import uuid

import idem
import pytest
from calls import END_LEASES, STATES, working
from listings import listing_of
from support import sql, wait_until

PAGE = 'docs/tenants.md'
TENANTS = 'north', 'south'
END_WINDOWS = f'UPDATE idem.idempotency SET dedup_until = now(); {END_LEASES}'
CALLS_OF_NORTH = "SELECT resource_id FROM call_tenants WHERE tenant = 'north'"
TABLES_IN_SCHEMA = """
CREATE SCHEMA IF NOT EXISTS {0};
CREATE TABLE {0}.orders (order_id uuid PRIMARY KEY, customer bigint);
CREATE TABLE {0}.wallets (customer bigint, points integer);
CREATE TABLE {0}.payments (payment_id uuid PRIMARY KEY, state text)"""


def both(value):
    return [(tenant, value) for tenant in TENANTS]


def order_placed(tenant, customer=42):
    headers = {'ce_type': 'order-placed', 'tenant': tenant}
    value = json.dumps({'customer': customer}).encode()
    return idem.Message('shop.orders', 0, 0, str(uuid.uuid4()), None, value, headers)


def work_until(call, state, **options):
    """Runs a worker until both tenants' records have that state."""
    with working(call, **options) as worker:
        wait_until(lambda: worker.done() or sql(STATES) == [(state, 2)])


class Bank:
    """A provider that all tenants share.  It charges once for each call key."""

    def __init__(self):
        self.charges = set()
        self.answer = 'PAID'

    def send(self, attempt, _):
        self.charges.add(attempt.call_key)
        return self.answer


class Shop:
    """The listings under some headings, as one program.  Its attributes are their globals, which a test can replace."""

    def __init__(self, *headings, **names):
        self.bank = Bank()
        vars(self).update(names, send=self.bank.send)
        for heading in headings:
            exec(listing_of(PAGE, heading, 'python'), vars(self))


class LayoutCases:
    """A subclass has the fixture `shop`, and a method `rows` that gives each row's tenant and one of its columns."""

    payments_of_north = 'payments'

    def transaction(self, shop):
        return shop.database.transaction()

    def schedule_payments(self, shop):
        for tenant in TENANTS:
            with self.transaction(shop) as db:
                assert shop.pay_later(db, tenant, 7, 4990)

    def leave_payments_open(self, shop):
        shop.bank.answer = None
        assert [shop.top_up(tenant, 42, 'key', b'{}', 4990).status for tenant in TENANTS] == [503, 503]
        assert self.rows('payments', 'state') == both('PENDING')
        shop.bank.answer = 'PAID'

    def test_scheduled_call(self, shop, caplog):
        self.schedule_payments(shop)
        work_until(shop.pay, 'COMPLETED')
        assert self.rows('payments', 'state') == both('PAID')
        assert len(shop.bank.charges) == 2
        assert 'not found' not in caplog.text

    def test_recovered_payment(self, shop):
        self.leave_payments_open(shop)
        sql(END_LEASES)
        work_until(shop.pay, 'COMPLETED')
        assert self.rows('payments', 'state') == both('PAID')
        assert len(shop.bank.charges) == 2

    def test_unknown_payment_and_its_reconciliation(self, shop):
        self.leave_payments_open(shop)
        sql(END_WINDOWS)
        work_until(shop.pay, 'UNKNOWN')
        assert self.rows('payments', 'state') == both('UNKNOWN')

        answers = {'north': 'PAID', 'south': 'DECLINED'}
        work_until(shop.pay, 'COMPLETED', ask=lambda attempt: answers[attempt.context['tenant']])
        assert self.rows('payments', 'state') == list(answers.items())

    def test_unknown_leaves_a_settled_row_alone(self, shop, caplog):
        self.leave_payments_open(shop)
        sql(f"UPDATE {self.payments_of_north} SET state = 'PAID' WHERE payment_id IN ({CALLS_OF_NORTH})")
        sql(END_WINDOWS)
        work_until(shop.pay, 'UNKNOWN')
        assert self.rows('payments', 'state') == [('north', 'PAID'), ('south', 'UNKNOWN')]
        assert 'not found' not in caplog.text

    def test_mixed_batch(self, shop):
        shop.inbox.handle_batch(map(order_placed, ['north', 'south', 'north']))
        assert self.rows('wallets', 'points') == [('north', 2), ('south', 1)]
        assert sql('SELECT count(DISTINCT xmin::text) FROM idem.inbox') == [(1,)]

    def test_requeued_dead_letters(self, shop):
        def refuse(*_):
            raise ValueError

        idem.Inbox('loyalty', shop.database, refuse).handle_batch(map(order_placed, ['north', 'south', 'south']))
        assert sql("SELECT inbox_requeue('loyalty', topic => 'shop.orders')") == [(3,)]
        wait_until(lambda: shop.inbox.handle_requeued() or not sql('SELECT 1 FROM idem.open_letters'))
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 2)]

    def test_event_without_a_tenant_is_a_dead_letter(self, shop):
        assert shop.inbox.handle_batch(map(order_placed, ['north', None])) == ['applied', 'dead']
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 0)]

    def test_event_that_finds_no_wallet_is_a_dead_letter(self, shop):
        messages = [order_placed('north'), order_placed('south', customer=43)]
        assert shop.inbox.handle_batch(messages) == ['applied', 'dead']
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 0)]

    def test_customer_of_a_wrong_type_is_a_dead_letter(self, shop):
        messages = [order_placed('south', customer=[42]), order_placed('north')]
        assert shop.inbox.handle_batch(messages) == ['dead', 'applied']
        assert sql('SELECT error FROM idem.open_letters') == [('ValueError: customer is not an integer',)]
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 0)]

    def test_settle_that_finds_no_row_logs_and_keeps_the_result(self, shop, caplog):
        self.schedule_payments(shop)
        sql("DELETE FROM call_tenants WHERE tenant = 'north'; UPDATE call_tenants SET tenant = 'north'")
        shop.pay.recover()
        assert self.rows('payments', 'state') == both('PENDING')
        assert caplog.text.count('is PAID, but its row was not found') == 2
        assert sql("""
            SELECT principal_id, convert_from(stored.body, 'UTF8')::jsonb
            FROM idem.idempotency, idem_lookup(principal_id, idempotency_key) AS stored
            ORDER BY 1""") == both({'state': 'PAID'})


class SchemaCases(LayoutCases):
    """For the layouts in which each tenant has a schema.  `forget_tenant` makes a shop's callbacks set none."""

    payments_of_north = 'north.payments'

    @pytest.fixture(autouse=True)
    def tables(self, installed):
        sql('SELECT idem.test_reset();' + listing_of(PAGE, 'Calls', 'sql'))
        for tenant in TENANTS:
            sql(f'{TABLES_IN_SCHEMA.format(tenant)}; INSERT INTO {tenant}.wallets VALUES (42, 0)')
        yield
        sql('DROP SCHEMA IF EXISTS north, south CASCADE; DROP TABLE IF EXISTS call_tenants, orders, wallets, payments')

    def rows(self, table, column):
        return [(tenant, value) for tenant in TENANTS for (value,) in sql(f'SELECT {column} FROM {tenant}.{table}')]

    def test_worker_without_a_tenant_silently_uses_the_tables_in_public(self, shop):
        sql(TABLES_IN_SCHEMA.format('public'))
        self.schedule_payments(shop)
        self.forget_tenant(shop)
        work_until(shop.pay, 'COMPLETED')
        assert self.rows('payments', 'state') == both('PENDING')

    def test_one_missing_schema_stops_the_worker_and_the_consumer(self, shop):
        self.schedule_payments(shop)
        sql('DROP SCHEMA north CASCADE')
        with pytest.raises(Exception, match='"payments" does not exist'):
            work_until(shop.pay, 'COMPLETED')
        with pytest.raises(Exception, match='"wallets" does not exist'):
            shop.inbox.handle_batch(map(order_placed, TENANTS))
        assert sql('SELECT points FROM south.wallets') == [(0,)]
