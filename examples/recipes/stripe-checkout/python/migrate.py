"""Migrates the tables of the recipe of idem 0.15.0, whichever language has written them.

Stop the service, and give `orders` the columns amount and currency.  Then run this as the owner of the tables and of
idem, with STRIPE_API_KEY and libpq's variables.  It takes three requests for each charge, and can be run again.
"""

import sys
from pathlib import Path

import psycopg
import stripe
from checkout import close_refund, copy_ledger, database
from checkout.stripe_api import api, deadline_in, describe
from checkout.tables import query

PRICES = """
SELECT order_id, intent, amount, lower(currency) AS currency FROM payment JOIN orders USING (order_id)
WHERE payment.state <> 'declined' AND intent <> ''"""

# The old refunds have no key, so a failed one has a row under Stripe's id as well as the one from migrate.sql.
SECOND_ROWS = """
SELECT order_id, key FROM refund_for_a_person AS second WHERE key <> 'order-cancelled' AND EXISTS (
    SELECT FROM refund_for_a_person JOIN refundable USING (order_id)
    WHERE order_id = second.order_id AND key = 'order-cancelled' AND owed = rest)"""


def require_true_prices() -> None:
    """An order could get another price after its payment had begun."""
    is_wrong = False
    for order, intent_id, amount, currency in query(PRICES):
        intent = api(deadline_in()).v1.payment_intents.retrieve(intent_id)
        if (intent.amount, intent.currency) != (amount, currency):
            print(f'order {order} costs {amount} {currency}, but {intent_id} is for {intent.amount} {intent.currency}')
            is_wrong = True
    if is_wrong:
        sys.exit('nothing is migrated: give those orders the price of their intents, and run this again')


def main() -> None:
    [(is_migrated,)] = query("SELECT to_regclass('refund_for_a_person') IS NOT NULL AS is_migrated")
    if not is_migrated:
        require_true_prices()
        with database.transaction() as db:
            db.execute(Path(__file__).with_name('migrate.sql').read_text())
    for (intent_id,) in query("SELECT intent FROM refundable JOIN payment USING (intent) WHERE copied_at = 'epoch'"):
        copy_ledger(intent_id)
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
