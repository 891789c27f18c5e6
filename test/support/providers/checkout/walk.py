"""Seeded random walks through the recipe in Python, with real transactions and Stripe's own SDK.

For each kind of failure, it prints the story of a walk, after leaving out the steps that don't matter.
test/t/calls/stripe_walk.pl runs it in a new database with idem.
"""

import argparse
import logging
import sys
import tempfile
from collections import Counter
from pathlib import Path

import database
from local_shop import LocalShop
from steps import random_walk, smaller_walks
from world import World

EXPECTED_COUNTS = (
    'charges', 'renewals', 'refunds', 'refunds by hand', 'refunds closed', 'disputes', 'prices kept', 'faults',
    'crashes', 'interleavings', 'races', 'restores',
)


def walk(shop, steps):
    world = World(shop)
    world.live_through(steps)
    world.counts.update(charges=len(world.stripe.charges()), refunds=len(world.stripe.refunds))
    world.go_on()
    return world


def shortest_story(shop, steps, world, finding):
    for smaller in smaller_walks(steps):
        if finding in (smaller_world := walk(shop, smaller)).wrong:
            return shortest_story(shop, smaller, smaller_world, finding)
    return world.story


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('first_seed', type=int)
    parser.add_argument('walks', type=int)
    settings = parser.parse_args()

    logging.disable(logging.CRITICAL)  # the faults fill the shop's log
    database.set_up()
    with tempfile.TemporaryDirectory() as folder:
        shop = LocalShop(Path(folder))
    counts, failures = Counter(), {}
    for seed in range(settings.first_seed, settings.first_seed + settings.walks):
        world = walk(shop, random_walk(seed))
        counts.update(world.counts, failed=int(bool(world.wrong)))
        for finding in world.wrong:
            failures.setdefault(finding, (seed, world))
        if seed % 50 == 0:
            database.sql('VACUUM idem.idempotency, idem.outbox, refund, payment, orders, stripe_events')

    for finding, (seed, world) in failures.items():
        print(f'seed {seed}: {finding}', *shortest_story(shop, random_walk(seed), world, finding), sep='\n    ')
    totals = ', '.join(f'{counts[name]} {name}' for name in EXPECTED_COUNTS)
    print(f'{counts["failed"]} of {settings.walks} walks failed; {totals}')
    if missing := [name for name in EXPECTED_COUNTS if not counts[name]]:
        sys.exit(f'these walks prove nothing, since they had no {" and no ".join(missing)}')
    sys.exit(bool(failures))


if __name__ == '__main__':
    main()
