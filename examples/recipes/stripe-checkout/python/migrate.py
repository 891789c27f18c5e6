"""Migrates the tables of the recipe of idem 0.15.0, whichever language has written them.

Give `orders` the columns amount and currency, and stop the service.  Then run this as the owner of the tables and of
idem, with STRIPE_API_KEY and libpq's variables.  It reads Stripe's lists by the hundred, and can be run again.
"""

import argparse
import sys
from pathlib import Path
from typing import Any

import psycopg
import stripe
from checkout import close_refund, database
from checkout.events import follow_charge
from checkout.ledger import FAILED_REFUND
from checkout.stripe_api import api, deadline_in, describe
from checkout.tables import query

PRICES = """
SELECT intent, order_id, amount, lower(currency) AS currency FROM payment JOIN orders USING (order_id)
WHERE payment.state <> 'declined' AND intent <> ''"""

# The old recipe has announced these as `refunded`.  With a row, copy_ledger does not announce them again.
KNOWN_REFUND = """
INSERT INTO refund (payment_id, key, amount, state, stripe_id, created_at, changed_at)
SELECT payment_id, id, new.amount, 'made', id, made_at, made_at
FROM payment, (VALUES (%s::text, %s::bigint, to_timestamp(%s))) AS new (id, amount, made_at)
WHERE intent = %s AND state = 'refunded' AND copied_at = 'epoch' ON CONFLICT DO NOTHING"""

# The old refunds have no key, so a failed one has a row under Stripe's id as well as the one from migrate.sql.
SECOND_ROWS = """
SELECT order_id, key FROM refund_for_a_person AS second WHERE key <> 'order-cancelled' AND EXISTS (
    SELECT FROM refund_for_a_person JOIN refundable USING (order_id)
    WHERE order_id = second.order_id AND key = 'order-cancelled' AND owed = rest)"""


def since_first_payment() -> Any:
    """The parameters of a list.  The clocks may differ."""
    [(first,)] = query('SELECT extract(epoch FROM coalesce(min(created_at), now())) AS first FROM payment')
    return {'created': {'gte': int(first) - 3600}, 'limit': 100}


def require_true_prices() -> None:
    """An order could get another price after its payment had begun."""
    unseen, faults = {row.intent: row for row in query(PRICES)}, []
    for intent in api(deadline_in()).v1.payment_intents.list(since_first_payment()).auto_paging_iter():
        if (row := unseen.pop(intent.id, None)) and (row.amount, row.currency) != (intent.amount, intent.currency):
            faults.append(
                f'order {row.order_id} costs {row.amount} {row.currency}, '
                f'but {intent.id} is for {intent.amount} {intent.currency}: give the order that price'
            )
    for row in unseen.values():
        faults.append(
            f'Stripe does not have {row.intent} of order {row.order_id}: check the API key, '
            "and set the payment to 'declined' only if it was made with a test key"
        )
    if faults:
        sys.exit('\n'.join([*faults, 'nothing is migrated']))


def copy_ledgers() -> None:
    intents = set()
    for refund in api(deadline_in()).v1.refunds.list(since_first_payment()).auto_paging_iter():
        intents.add(refund.payment_intent)
        if refund.status not in FAILED_REFUND:
            query(KNOWN_REFUND, refund.id, refund.amount, refund.created, refund.payment_intent)
    for dispute in api(deadline_in()).v1.disputes.list(since_first_payment()).auto_paging_iter():
        intents.add(dispute.payment_intent)
    uncopied = "SELECT intent FROM payment WHERE intent = ANY(%s) AND copied_at = 'epoch'"
    for (intent_id,) in query(uncopied, list(intents - {None})):
        follow_charge(intent_id)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--check', action='store_true', help='only check the prices, for which the service can run')
    if parser.parse_args().check:
        require_true_prices()
        print('each order has the price of its payment')
        return
    [(is_migrated,)] = query("SELECT to_regclass('refund_for_a_person') IS NOT NULL AS is_migrated")
    if not is_migrated:
        require_true_prices()
        with database.transaction() as db:
            db.execute(Path(__file__).with_name('migrate.sql').read_text())
    copy_ledgers()
    for order, key in query(SECOND_ROWS):
        close_refund(order, key)
    [(waiting,)] = query('SELECT count(*) AS waiting FROM refund_for_a_person')
    print(f'migrated; rows in refund_for_a_person: {waiting}')


if __name__ == '__main__':
    try:
        main()
    except stripe.StripeError as error:
        sys.exit(f'a request to Stripe has failed ({describe(error)}), so run this again')
    except psycopg.Error as error:
        sys.exit(str(error))
