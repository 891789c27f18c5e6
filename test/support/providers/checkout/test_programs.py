"""What needs a program of its own, in each language of the recipe: time limits, and the README's listings."""

import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import build_python
import database
import psycopg
import pytest
from database import RECIPE, column, sql
from ledger import DAY, MESSAGE
from remote_shop import RemoteShop
from steps import HOURS, PAST_WINDOW, Step
from world import PERIOD, World

from listings import ROOT, section_of
from waiting import wait_until

PAY, CANCEL = Step('pay', 'good'), Step('cancel')
RECORDS = 'SELECT state FROM idem.idempotency ORDER BY created_at'


@pytest.fixture(scope='session')
def impatient_shop(build):
    with closing(RemoteShop(build, timeout=2)) as shop:
        yield shop


def pay_until_stripe_is_reached(shop):
    """On a busy machine, the deadline can pass before the first request."""
    def try_once():
        world = World(shop)
        world.run(PAY)
        return world.requests and world

    return wait_until('a request reaches Stripe', try_once)


def test_request_that_hangs_is_given_up(impatient_shop, monkeypatch):
    monkeypatch.setattr(impatient_shop.mock, 'hangs', True)
    world = pay_until_stripe_is_reached(impatient_shop)
    assert (world.requests, world.answers) == (['create'], ['503 operation_in_progress'])


def test_no_request_follows_the_deadline(impatient_shop):
    sql("""CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql
               AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
           CREATE TRIGGER stall AFTER UPDATE OF intent ON payment EXECUTE FUNCTION stall()""")
    start = len(impatient_shop.said())
    try:
        with ThreadPoolExecutor() as threads, psycopg.connect() as holder:
            holder.execute('SELECT pg_advisory_xact_lock(1)')
            paying = threads.submit(pay_until_stripe_is_reached, impatient_shop)
            is_late = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND waitstart < now() - interval '2 s'"
            wait_until('the payment has waited for its whole timeout', lambda: sql(is_late))
        world = paying.result()
    finally:
        sql('DROP FUNCTION stall CASCADE')
    assert (world.requests, world.answers) == (['create'], ['503 operation_in_progress'])
    assert re.search('(API|Api|Stripe)Connection', impatient_shop.said()[start:])


def test_workers_of_the_readme(world, shop, build):
    """One program does each job.  The first calls are UNKNOWN already, so they need its `ask`."""
    world.take(Step('pay', 'good', faults={0: 'refused'}), Step('wait', PAST_WINDOW), Step('recover'), PAY)
    world.take(Step('refund_part', 500), Step('send_refunds', faults={2: 'refused'}), Step('wait', DAY))
    world.take(Step('send_refunds'), Step('hand_refund', 'part'), Step('wait', HOURS))
    assert column(RECORDS) == ['UNKNOWN', 'COMPLETED', 'UNKNOWN']
    with world.in_background():
        program, log = shop.start(build.workers)
        wait_until('the sweep has run', lambda: column('SELECT refunded FROM payment WHERE refunded > 0'), 180)
        wait_until('ask has run', lambda: column(RECORDS) == ['COMPLETED'] * 3)
        assert world.owed() == {'part:k0': 500}

        world.stripe.saved['pm_good_saved'] = 'cus_1'
        renewed = shop.renew(42, 'sub-1', PERIOD, 990, 'eur', 'cus_1', 'pm_good_saved')
        wait_until('the renewal is paid', lambda: world.payment_states()[2:] == ['succeeded'])
        shop.cancel_order(renewed)
        wait_until('the refund is made', lambda: world.payment_states()[2:] == ['refunded'])
        program.terminate()
        assert program.wait(120) in (0, 128 + signal.SIGTERM), log.read_text()  # Java tells of the signal


def test_workers_finish_an_interrupted_payment_and_outlast_a_failed_sweep(world, shop, build):
    world.take(Step('pay', 'good', faults={1: 'lost'}))
    sql("UPDATE idem.idempotency SET lease_expires_at = now() + interval '1 hour'")
    world.take(Step('outage', 1))
    with world.in_background():
        program, log = shop.start(build.workers)
        wait_until('the sweep has failed', lambda: 'the sweep has failed' in log.read_text(), 180)
        world.stripe.wait(1)
        sql("UPDATE idem.idempotency SET lease_expires_at = now(), dedup_until = now() + interval '1 hour'")
        wait_until('the payment is finished', lambda: world.payment_states() == ['succeeded'])
        program.terminate()
        program.wait(120)
    assert MESSAGE not in log.read_text()


class Restore:
    """A copy of the database from the moment of a payment's first request, and a run of lost-calls in it."""

    def __init__(self, world):
        self.world = world
        world.back_up = self.back_up

    def back_up(self, *_):
        sql('DROP DATABASE IF EXISTS restored WITH (FORCE)')
        sql('CREATE DATABASE restored')
        self.dump = subprocess.run(['pg_dump'], check=True, capture_output=True).stdout

    def load(self):
        psql = ['psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', 'restored']
        subprocess.run(psql, input=self.dump, check=True, stdout=subprocess.DEVNULL)
        db = psycopg.connect(dbname='restored', autocommit=True)
        db.execute("SELECT idem_pause(reason => 'restored from a backup')")
        return db

    def run(self, *arguments):
        """The README's program.  Returns its exit status and what it has printed."""
        with self.world.in_background():
            program, log = self.world.shop.start([*self.world.shop.build.reconcile, *arguments], database='restored')
            return program.wait(180), log.read_text()

    def run_lost_calls(self):
        """Until it fails, or is idle after a refund.  Returns its exit status and what it has printed."""
        def is_done():
            return script.poll() is not None or re.search(r'refund: .*\n.* idle\n', log.read_text())

        shop = self.world.shop
        owner = f'dbname=restored user={column("SELECT current_user")[0]}'
        command = [sys.executable, ROOT / 'examples/lost-calls', '--database', owner, *shop.build.reconcile]
        with self.world.in_background():
            script, log = shop.start(command, database='restored')
            wait_until('lost-calls is done', is_done, 300)
            script.send_signal(signal.SIGINT)
            return script.wait(60), log.read_text()


def test_restore_as_the_readme_prints_it(world, shop):
    restore = Restore(world)
    world.take(Step('pay', 'good', at=(0, 'before'), inside=(Step('back_up'),)))
    lost_order = "INSERT INTO orders VALUES ('00000000-0000-0000-0000-000000000007', 42, 'placed', 990, 'eur')"
    [order] = column(f'{lost_order} RETURNING order_id::text')
    with world.in_background():
        shop.checkout('lost', '{}', order, 990, 'pm_good_1', '')
    world.stripe.refund('pi_2', 90)
    _, foreign = world.stripe.create({'amount': 100, 'currency': 'eur', 'metadata[namespace]': 'payments/other'})
    with restore.load() as db:
        payments = 'SELECT state, intent, refunded FROM payment ORDER BY intent'
        assert db.execute(payments).fetchall() == [('PENDING', None, 0)]
        database.age(PAST_WINDOW, db)
        world.stripe.wait(PAST_WINDOW)

        # The first order was cancelled later, and step 7 has put that back.  So its charge schedules a refund.
        db.execute("UPDATE orders SET state = 'cancelled'")
        status, said = restore.run_lost_calls()
        assert (status, db.execute(payments).fetchall()) == (0, [('succeeded', 'pi_1', 0)]), said
        assert 'refund: calls that the provider has not got, and that will be sent after the resume: 1' in said

        [operation] = re.findall(r'with the argument `(\S+)`', section_of(RECIPE / 'README.md', 'After a restore'))
        status, said = restore.run(operation)
        assert status == 1 and f'pi_2 of order {order}' in said
        db.execute(lost_order)
        status, said = restore.run(operation)
        assert status == 0, said
        assert db.execute(payments).fetchall() == [('succeeded', 'pi_1', 0), ('succeeded', 'pi_2', 90)]
    assert foreign['status'] == 'requires_payment_method'


def test_python_works_with_the_database_of_django(tmp_path):
    """It has other cursors and transactions."""
    with closing(RemoteShop(build_python.django(tmp_path))) as shop:
        world = World(shop)
        world.live_through([
            Step('subscribe', 'declined'), Step('send_renewals'), Step('pay', '3ds'), Step('back_up'),
            Step('pay', 'saved'), Step('restore', PAST_WINDOW), Step('refund_part', 500), Step('send_refunds'),
            Step('undo_refund', 'failed'), Step('sweep'), Step('close_refund', 'pays'), CANCEL,
        ])
        assert (world.wrong, world.payment_states()) == (set(), ['declined card', 'declined replaced', 'succeeded'])
        assert sql('SELECT key, amount, state FROM refund ORDER BY key') == [
            ('order-cancelled', 4490, 'made'), ('part:k0', 500, 'failed'),
        ]
        test_workers_of_the_readme(World(shop), shop, shop.build)


def test_intent_is_durable_also_if_sessions_wait_only_for_their_own_disk(world, build):
    sql('ALTER ROLE shop_app SET synchronous_commit = local')
    try:
        with closing(RemoteShop(build)) as shop:
            world.shop = shop
            world.take(PAY)
    finally:
        sql('ALTER ROLE shop_app SET synchronous_commit = off')
    assert world.answers == ['201 succeeded']
