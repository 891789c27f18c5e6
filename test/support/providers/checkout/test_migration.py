"""migrate.py, on rows that the recipe of 0.15.0 has written itself."""

import os
import subprocess
import sys
import tarfile
from contextlib import closing
from pathlib import Path

import build_python
import database
import pytest
from builds import Build
from database import RECIPE, column, sql
from ledger import DAY
from remote_shop import RemoteShop
from steps import PAST_BACKOFF, PRICE, Step
from world import World

from listings import ROOT

PAY, CANCEL, REFUND = Step('pay', 'good'), Step('cancel'), Step('send_refunds')
RETURN_REFUND, WEBHOOKS = Step('undo_refund', 'failed'), Step('deliver_webhooks')
DISPUTE, BY_HAND = Step('dispute', 'chargeback'), Step('hand_refund', 'part')
WHOLE = {'order-cancelled': PRICE}

# The steps, the rows that the old recipe then has, the rows in the end, and what a person owes.
HISTORIES = {
    'a second try': ([Step('pay', 'declined'), PAY], ['declined', 'succeeded'], ['declined', 'succeeded'], {}),
    'waiting for 3-D Secure': ([Step('pay', '3ds'), Step('approve')], ['requires_action'], ['succeeded'], {}),
    'refunded': ([PAY, CANCEL, REFUND], ['refunded'], ['refunded'], {}),
    'refunded by hand': ([PAY, Step('hand_refund', 'whole'), WEBHOOKS], ['succeeded'], ['refunded'], {}),
    'failed': ([PAY, CANCEL, REFUND, RETURN_REFUND, WEBHOOKS], ['refund_failed'], ['succeeded'], WHOLE),
    'an earlier part has failed': (
        [PAY, BY_HAND, CANCEL, REFUND, Step('undo_refund', 'failed', pick=0), WEBHOOKS],
        ['refunded'], ['succeeded'], {'re_1': 1000},
    ),
    'still refused': ([PAY, DISPUTE, CANCEL, REFUND], ['succeeded'], ['succeeded'], WHOLE),
    'unknown': (
        [PAY, DISPUTE, CANCEL, REFUND, Step('wait', 8 * DAY), REFUND, Step('end_dispute', 'won')],
        ['refund_unknown'], ['succeeded'], WHOLE,
    ),
    'unknown, but made': (
        [PAY, CANCEL, Step('send_refunds', faults={1: 'lost'}), Step('wait', 8 * DAY), REFUND],
        ['refund_unknown'], ['refunded'], {},
    ),
}


class OldShop(RemoteShop):
    """Its driver takes other arguments, and its answers have no reason."""

    def call(self, name, *arguments):
        kept = {'checkout': 5, 'start': 1}.get(name)
        return super().call(name, *arguments[:kept])

    def checkout(self, *arguments):
        status, answer = super().checkout(*arguments)
        return status, answer | {'reason': None}


@pytest.fixture(scope='module')
def old_shop(tmp_path_factory):
    commit = (ROOT / 'test/releases/0.15.0/commit').read_text().strip()
    archive = Path(os.environ['IDEM_RELEASES'], f'{commit}.tar')
    if not archive.exists():
        pytest.skip('the git history lacks release 0.15.0')
    folder = tmp_path_factory.mktemp('old')
    with tarfile.open(archive) as release:
        for path in f'{RECIPE.relative_to(ROOT)}/checkout.py', f'{RECIPE.relative_to(ROOT)}/schema.sql':
            (folder / Path(path).name).write_bytes(release.extractfile(path).read())
        (folder / 'driver.py').write_bytes(release.extractfile('test/support/providers/checkout/driver.py').read())
    source = (folder / 'checkout.py').read_text()
    for name, old, new in build_python.ON_LOOPBACK:
        assert old in source, name
        source = source.replace(old, new)
    (folder / 'checkout.py').write_text(source)
    with closing(OldShop(Build(folder, [sys.executable, 'driver.py'], None, None))) as shop:
        yield shop


@pytest.fixture(scope='module')
def new_shop(tmp_path_factory):
    with closing(RemoteShop(build_python.python(tmp_path_factory.mktemp('new')))) as shop:
        yield shop


@pytest.fixture
def old_world(old_shop):
    world = World(old_shop)
    database.create_tables((old_shop.build.folder / 'schema.sql').read_text())
    sql('ALTER TABLE orders ADD amount bigint, ADD currency text')
    sql("INSERT INTO orders VALUES (%s, 42, 'placed', %s, 'eur')", world.order, PRICE)
    yield world
    print(*world.story, sep='\n')
    database.create_tables((RECIPE / 'schema.sql').read_text())
    assert not world.wrong


def migrate(world, new_shop, *options):
    """Returns its exit status and what it has printed."""
    old_shop, world.shop = world.shop, new_shop
    with world.in_background():
        [owner] = column('SELECT current_user')
        program, log = new_shop.start([sys.executable, 'migrate.py', *options], user=owner)
        if program.wait(120) != 0 or options:
            world.shop = old_shop
    database.stored_columns.cache_clear()
    return program.returncode, log.read_text()


def old_states():
    return column('SELECT state FROM payment ORDER BY created_at')


@pytest.mark.parametrize('history', HISTORIES)
def test_rows_agree_with_stripe(old_world, new_shop, history):
    steps, before, after, owed = HISTORIES[history]
    world = old_world
    world.take(*steps)
    assert old_states() == before
    world.take(Step('drop_webhooks'), Step('wait', 31 * DAY))  # so that the sweep finds no event
    refunds = len(world.stripe.refunds)
    assert migrate(world, new_shop) == (0, f'migrated; rows in refund_for_a_person: {len(owed)}\n')

    if 'order-cancelled' in owed:
        world.take(CANCEL)  # which must not send the refund again
    world.take(Step('wait', DAY), Step('sweep'), REFUND)
    assert (old_states(), world.owed(), len(world.stripe.refunds)) == (after, owed, refunds)
    totals = [(world.stripe.refunded(each['id']), world.stripe.disputed(each['id'])) for each in world.stripe.charges()]
    assert sql("SELECT refunded, disputed FROM payment WHERE state <> 'declined'") == totals
    assert column("SELECT count(*) FROM idem.outbox WHERE payload ->> 'state' = 'succeeded'") == [1]
    made = "SELECT 1 FROM idem.outbox WHERE payload ->> 'state' = 'made'"
    assert before != ['refunded'] or not sql(made), 'a refund is announced a second time'
    assert not sql("SELECT 1 FROM idem.idempotency WHERE state <> 'COMPLETED'")
    world.go_on()


def test_wrong_price_and_open_call_change_nothing(old_world, new_shop):
    world = old_world
    world.take(Step('pay', 'good', faults={1: 'lost'}), Step('reprice', 'amount'))
    status, said = migrate(world, new_shop)
    assert status == 1 and f'order {world.order} costs 5990 eur, but pi_1 is for 4990 eur' in said

    sql('UPDATE orders SET amount = %s', PRICE)
    intent = world.stripe.intents.pop('pi_1')
    status, said = migrate(world, new_shop, '--check')
    assert status == 1 and f'Stripe does not have pi_1 of order {world.order}' in said

    world.stripe.intents['pi_1'] = intent
    assert migrate(world, new_shop, '--check') == (0, 'each order has the price of its payment\n')
    status, said = migrate(world, new_shop)
    assert status == 1 and 'a call of a payment is still open' in said
    assert column("SELECT to_regclass('refund')") == [None]

    world.take(Step('wait', PAST_BACKOFF), Step('recover'))
    assert [migrate(world, new_shop)[0] for _ in range(2)] == [0, 0]
    assert old_states() == ['succeeded']


def test_tables_become_those_of_the_schema(old_world, new_shop):
    def dump():
        command = ['pg_dump', '--schema-only', '--table=public.*']
        lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
        return [line for line in lines if not line.startswith('\\')]  # those have a random key

    assert migrate(old_world, new_shop)[0] == 0
    migrated = dump()
    database.create_tables((RECIPE / 'schema.sql').read_text())
    assert migrated == dump()
