"""The Python listings of docs/tenants.md, and the faults that they prevent."""

import json
import os
import re
import subprocess
import sys
import uuid
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import Mock, patch

import idem
import idem.sqlalchemy
import psycopg
import pytest
import sqlalchemy
from calls import STATES, sms
from databases import database_with_idem, empty_database
from idem.testing import deliver
from listings import listing_of
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker
from support import DATABASE, nothing, payment, sql, wait_until
from tenants import END_WINDOWS, PAGE, TENANTS, Bank, LayoutCases, SchemaCases, Shop, both, order_placed, work_until

CALLBACKS = 'Requests', 'Consumers', 'Calls'
# The tests' own role bypasses the policies, and may be unable to create another.  It can always switch to this one.
SERVICE = 'pg_database_owner'
DO_NOTHING = 'ON CONFLICT DO NOTHING'
DO_UPDATE = 'ON CONFLICT ON CONSTRAINT wallets_pkey DO UPDATE SET points = wallets.points + 1'
KEY_WITHOUT_TENANT = 'TRUNCATE wallets; ALTER TABLE wallets DROP CONSTRAINT wallets_pkey, ADD PRIMARY KEY (customer)'


@pytest.fixture(scope='module')
def installed(database):
    """Switches to a database for this file's tables and grants, and gives the name of the usual one."""
    usual = os.environ['PGDATABASE']
    with database_with_idem() as name, patch.dict(os.environ, PGDATABASE=name):
        sql(f"SELECT idem.grant_rights('application', '{SERVICE}'), idem.grant_rights('consumer', '{SERVICE}')")
        yield usual


class Model(DeclarativeBase):
    pass


class CallTenant(Model):
    __tablename__ = 'call_tenants'
    resource_id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    tenant: Mapped[str]


class Payment(Model):
    __tablename__ = 'payments'
    payment_id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    state: Mapped[str]


class SetTenantCases:
    """For the layouts whose callbacks call set_tenant.

    A subclass has the `options` of the service's connections, and the `setting` that it passes to set_config.
    """

    def forget_tenant(self, shop):
        shop.set_tenant = nothing

    def test_request_and_its_event(self, shop):
        bodies = [shop.place_order(tenant, 42, 'key', b'{}').body for tenant in TENANTS * 2]
        assert bodies[:2] == bodies[2:]
        assert self.rows('orders', 'customer') == both(42)
        for (event_id,) in sql('SELECT event_id FROM idem.test_events()'):
            deliver(shop.inbox, event_id=event_id)
        assert self.rows('wallets', 'points') == both(1)

    def test_tenant_ends_with_the_transaction(self, shop):
        with psycopg.connect() as db:
            shop.set_tenant(db, 'north')
            db.commit()
            (settings,) = db.execute(
                "SELECT concat(current_setting('app.tenant', true), current_setting('search_path'))"
            ).fetchone()
        assert 'north' not in settings

    def test_effect_that_sets_no_tenant_has_that_of_the_previous_message(self, shop):
        set_tenant = shop.set_tenant
        shop.set_tenant = lambda db, tenant: tenant == 'north' and set_tenant(db, tenant)
        shop.inbox.handle_batch(map(order_placed, TENANTS))
        assert self.rows('wallets', 'points') == [('north', 2), ('south', 0)]

    def with_an_orm(self, flush):
        """The functions of the guide's listing, with this in place of its flush, and sessions for them."""
        listing = listing_of(PAGE, 'With an ORM', 'python').replace('session.flush()', flush)
        names = {'CallTenant': CallTenant, 'Payment': Payment}
        exec(listing.replace("'app.tenant', :tenant", self.setting), names)
        engine = sqlalchemy.create_engine(
            'postgresql+psycopg://', connect_args={'options': self.options}, poolclass=sqlalchemy.NullPool
        )
        return names, sessionmaker(engine, autoflush=False)  # or SQLAlchemy 2.1 would flush before text(), unlike 2.0

    @pytest.mark.parametrize(
        ('flush', 'payments'), [('', [('south', 'PENDING')] * 2), ('session.flush()', both('PENDING'))]
    )
    def test_job_for_two_tenants_without_and_with_the_flush(self, shop, flush, payments):
        names, sessions = self.with_an_orm(flush)
        with sessions.begin() as session:
            for tenant in TENANTS:
                names['set_tenant'](session, tenant)
                session.add(Payment(payment_id=uuid.uuid4(), state='PENDING'))
        assert sorted(self.rows('payments', 'state')) == payments

    @pytest.mark.parametrize('flush', ['', 'session.flush()'])
    def test_schedule_flushes_by_itself(self, shop, flush):
        names, sessions = self.with_an_orm(flush)
        pay = replace(shop.pay, database=idem.sqlalchemy.Database(sessions), prepare=names['prepare'])

        with sessions.begin() as session:
            for tenant in TENANTS:
                assert pay.schedule(session, tenant, 'invoice:7', context={'tenant': tenant})
        shop.pay.recover()

        assert len(shop.bank.charges) == 2
        assert sorted(self.rows('payments', 'state')) == both('PAID')


class TestRowLevelSecurity(SetTenantCases, LayoutCases):
    options = f'-c role={SERVICE}'
    setting = "'app.tenant', :tenant"

    @pytest.fixture
    def shop(self, installed):
        sql(f"""
            SELECT idem.test_reset();
            {listing_of(PAGE, 'Row-level security', 'sql')}
            {listing_of(PAGE, 'Calls', 'sql')}
            GRANT ALL ON call_tenants, orders, wallets, payments TO {SERVICE};
            INSERT INTO wallets VALUES (42, 0, 'north'), (42, 0, 'south')""")
        database = idem.Database(partial(psycopg.connect, options=self.options))
        yield Shop('Row-level security', *CALLBACKS, database=database)
        sql('DROP TABLE call_tenants, orders, wallets, payments')

    def rows(self, table, column):
        return sql(f'SELECT tenant, {column} FROM {table} ORDER BY 1')

    def test_without_a_tenant_no_row_changes(self, shop):
        self.schedule_payments(shop)
        self.forget_tenant(shop)
        work_until(shop.pay, 'COMPLETED')
        assert len(shop.bank.charges) == 2
        assert self.rows('payments', 'state') == both('PENDING')

        assert shop.inbox.handle_batch(map(order_placed, TENANTS)) == ['dead', 'dead']
        assert self.rows('wallets', 'points') == both(0)

    def test_event_of_an_unknown_tenant_is_a_dead_letter_until_its_row_exists(self, shop):
        assert shop.inbox.handle_batch(map(order_placed, ['north', 'west'])) == ['applied', 'dead']
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 0)]

        sql("INSERT INTO wallets VALUES (42, 0, 'west')")
        assert sql("SELECT inbox_requeue('loyalty', topic => 'shop.orders')") == [(1,)]
        wait_until(lambda: shop.inbox.handle_requeued() or not sql('SELECT 1 FROM idem.open_letters'))
        assert self.rows('wallets', 'points') == [('north', 1), ('south', 0), ('west', 1)]

    def test_policies_accept_a_new_row_of_an_unknown_tenant(self, shop):
        shop.place_order('west', 42, 'key', b'{}')
        assert self.rows('orders', 'customer') == [('west', 42)]

    def test_event_without_the_header_fails_again_when_it_is_requeued(self, shop):
        assert shop.inbox.handle_batch([order_placed(None)]) == ['dead']
        assert sql("SELECT inbox_requeue('loyalty', topic => 'shop.orders')") == [(1,)]
        wait_until(lambda: shop.inbox.handle_requeued() or sql('SELECT state FROM idem.open_letters') == [('dead',)])
        assert sql('SELECT state FROM idem.open_letters') == [('dead',)]
        assert self.rows('wallets', 'points') == both(0)

    @pytest.mark.parametrize(('sets_tenant', 'owners'), [(False, ['north', 'north']), (True, ['north', 'south'])])
    def test_schedule_sets_the_tenant_only_for_a_new_call(self, shop, sets_tenant, owners):
        with shop.database.transaction() as db:
            shop.pay_later(db, 'south', 7, 4990)
        with shop.database.transaction() as db:
            for tenant, is_new in ('north', True), ('south', False):
                assert shop.pay_later(db, tenant, 7, 4990) is is_new
                if sets_tenant:
                    shop.set_tenant(db, tenant)
                db.execute('INSERT INTO orders VALUES (gen_random_uuid(), 42)')
        assert self.rows('orders', 'customer') == [(owner, 42) for owner in owners]

    @pytest.mark.parametrize('callback', ['send', 'ask'])
    @pytest.mark.parametrize(('sets_tenant', 'states'), [(False, both('none')), (True, [(t, t) for t in TENANTS])])
    def test_send_and_ask_read_a_tenants_rows_only_if_they_set_it(self, shop, callback, sets_tenant, states):
        def owner_of_visible_wallet(attempt, *_):
            with shop.database.transaction() as db:
                if sets_tenant:
                    shop.set_tenant(db, attempt.context['tenant'])
                return db.execute("SELECT coalesce(min(tenant), 'none') FROM wallets").fetchone()[0]

        if callback == 'send':
            self.schedule_payments(shop)
            work_until(replace(shop.pay, send=owner_of_visible_wallet), 'COMPLETED')
        else:
            self.leave_payments_open(shop)
            sql(END_WINDOWS)
            work_until(shop.pay, 'UNKNOWN')
            work_until(shop.pay, 'COMPLETED', ask=owner_of_visible_wallet)
        assert self.rows('payments', 'state') == states

    def test_only_an_operator_finds_the_response_by_the_id_in_the_log(self, shop, caplog):
        self.schedule_payments(shop)
        sql("DELETE FROM call_tenants WHERE tenant = 'north'")
        shop.pay.recover()
        (logged,) = re.findall(r'payment (\S+) is PAID, but its row was not found', caplog.text)
        query = re.sub('[-0-9a-f]{36}', logged, listing_of(PAGE, 'When `settle` finds no row', 'sql'))

        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            sql(f'SET ROLE {SERVICE}; {query}')
        with psycopg.connect() as db, db.transaction(force_rollback=True):
            db.execute(f"SELECT idem.grant_rights('operator', '{SERVICE}'); SET LOCAL ROLE {SERVICE}")
            ((*record, response),) = db.execute(query)
        assert (record, json.loads(response)) == (['north', 'invoice:7', 'COMPLETED'], {'state': 'PAID'})

    def test_settle_that_raises_loses_the_answer(self, shop):
        self.schedule_payments(shop)
        raising = replace(shop.pay, settle=Mock(side_effect=LookupError))
        with pytest.raises(ExceptionGroup):
            raising.recover(limit=2)
        sql(END_WINDOWS)
        raising.recover()
        assert len(shop.bank.charges) == 2
        assert sql(STATES) == [('UNKNOWN', 2)]

    def open_wallets(self, shop, on_conflict):
        """Delivers an event for each tenant, whose effect gives customer 42 a wallet."""

        def open_wallet(db, message):
            shop.set_tenant(db, shop.tenant_of(message))
            db.execute(f'INSERT INTO wallets VALUES (42, 1) {on_conflict}')

        inbox = idem.Inbox('wallets', shop.database, open_wallet, max_attempts=1)
        return [inbox.handle_batch([order_placed(tenant)])[0] for tenant in TENANTS]

    @pytest.mark.parametrize('on_conflict', ['', DO_NOTHING, DO_UPDATE])
    def test_unique_key_with_the_tenant(self, shop, on_conflict):
        sql('TRUNCATE wallets')
        assert self.open_wallets(shop, on_conflict) == ['applied', 'applied']
        assert self.rows('wallets', 'points') == both(1)

    @pytest.mark.parametrize(('on_conflict', 'outcome'), [('', 'dead'), (DO_NOTHING, 'applied')])
    def test_unique_key_without_the_tenant_keeps_out_the_second_row(self, shop, on_conflict, outcome):
        sql(KEY_WITHOUT_TENANT)
        assert self.open_wallets(shop, on_conflict) == ['applied', outcome]
        assert self.rows('wallets', 'points') == [('north', 1)]

    def test_unique_key_without_the_tenant_stops_the_consumer_at_an_upsert(self, shop):
        sql(KEY_WITHOUT_TENANT)
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match='row-level security'):
            self.open_wallets(shop, DO_UPDATE)
        assert self.rows('wallets', 'points') == [('north', 1)]
        assert sql('SELECT count(*) FROM idem.dead_letter') == [(0,)]


class TestSchemas(SetTenantCases, SchemaCases):
    options = ''
    setting = "'search_path', quote_ident(:tenant) || ', public'"

    @pytest.fixture
    def shop(self):
        return Shop('A schema for each tenant', *CALLBACKS, database=DATABASE)

    def test_path_without_the_schema_of_idem(self, shop):
        shop.set_tenant = lambda db, tenant: db.execute(f'SET LOCAL search_path = {tenant}')
        with pytest.raises(psycopg.errors.UndefinedFunction):
            shop.place_order('north', 42, 'key', b'{}')
        assert self.rows('orders', 'customer') == []


def test_django_tenants():
    """It has a process of its own, since Django's settings are global."""
    with empty_database() as name:
        done = subprocess.run(
            [sys.executable, '-m', 'pytest', '--noconftest', 'tenant_shop/tests.py'],
            cwd=Path(__file__).parent,
            env={**os.environ, 'PGDATABASE': name, 'DJANGO_SETTINGS_MODULE': 'tenant_shop.settings'},
            text=True,
            capture_output=True,
        )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(('names', 'count'), [(['42', '42'], 1), (['north:42', 'south:42'], 2)])
class TestNamesWithoutAndWithTheTenant:
    @pytest.fixture(autouse=True)
    def empty_tables(self, installed):
        sql('SELECT idem.test_reset()')

    def test_scheduled_calls(self, names, count):
        bank = Bank()
        call = sms(bank.send)
        for tenant, principal in zip(TENANTS, names, strict=True):
            with DATABASE.transaction() as db:
                call.schedule(db, principal, 'invoice:7', context={'tenant': tenant})
        call.recover()
        assert sql(STATES) == [('COMPLETED', count)]
        assert len(bank.charges) == count

    def test_once_keys(self, names, count):
        for once_key in names:
            with DATABASE.transaction() as db:
                idem.emit(db, 'shop.invoices', 42, 'invoice-due', {}, once_key=once_key)
        assert sql('SELECT count(*) FROM idem.outbox') == [(count,)]

    def test_call_keys_with_a_database_for_each_tenant(self, installed, names, count):
        bank = Bank()
        for dbname, principal in zip([installed, os.environ['PGDATABASE']], names, strict=True):
            with patch.dict(os.environ, PGDATABASE=dbname):
                sql('SELECT idem.test_reset()')
                payment(send=bank.send).run(principal, 'key', b'{}')
                assert sql(STATES) == [('COMPLETED', 1)]
        assert len(bank.charges) == count
