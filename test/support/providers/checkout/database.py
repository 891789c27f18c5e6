"""The shop's database, as its administrator sees it.  The PG* variables name it."""

from functools import cache
from pathlib import Path

import psycopg

RECIPE = Path(__file__).parents[4] / 'examples/recipes/stripe-checkout'

# The shop's sessions don't wait for the disk, and a commit that stores an intent fails unless it has changed that.
DEMAND_DURABLE_INTENTS = """
ALTER ROLE shop_app SET synchronous_commit = off;
CREATE FUNCTION demand_durability() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    ASSERT current_setting('synchronous_commit') = 'on', 'the commit of an intent is not durable';
    RETURN NULL;
END $$"""
DURABILITY_TRIGGER = """
CREATE CONSTRAINT TRIGGER demand_durability AFTER UPDATE OF intent ON payment INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION demand_durability()"""


@cache
def session():
    return psycopg.connect(autocommit=True)


def sql(statement, *values):
    cursor = session().execute(statement, values or None)
    return cursor.fetchall() if cursor.description else None


def column(statement, *values):
    return [value for (value,) in sql(statement, *values)]


def set_up():
    if column("SELECT to_regrole('shop_app')") == [None]:
        sql('CREATE ROLE shop_app LOGIN')
    sql("SELECT idem.grant_rights('application', 'shop_app')")
    sql(DEMAND_DURABLE_INTENTS)
    create_tables((RECIPE / 'schema.sql').read_text())


def create_tables(schema):
    sql('DROP TABLE IF EXISTS orders, payment, refund, stripe_events CASCADE')
    sql(schema)
    sql(DURABILITY_TRIGGER)
    stored_columns.cache_clear()


def reset(order, amount):
    sql('DELETE FROM idem.idempotency; DELETE FROM idem.resolution; DELETE FROM idem.outbox')
    sql('DELETE FROM refund; DELETE FROM payment; DELETE FROM orders; UPDATE stripe_events SET read_until = now()')
    sql("INSERT INTO orders (order_id, customer, amount, currency) VALUES (%s, 42, %s, 'eur')", order, amount)


@cache
def stored_columns(table):
    """Their names and types.  Before the migration, a table may be missing, and have none."""
    return dict(sql(
        """SELECT attname, atttypid::regtype::text FROM pg_attribute
           WHERE attrelid = to_regclass(%s) AND attnum > 0 AND attgenerated = '' AND NOT attisdropped""",
        table,
    ))


def age(seconds, db=None):
    """Moves the times into the past.  copied_at stays, since it is only compared with that of a copy under way."""
    for table in 'idem.idempotency', 'payment', 'stripe_events':
        times = [name for name, kind in stored_columns(table).items() if 'zone' in kind and name != 'copied_at']
        if changes := ', '.join(f"{name} = {name} - interval '{seconds} s'" for name in times):
            (db or session()).execute(f'UPDATE {table} SET {changes}')


def blocked_sessions():
    return column("SELECT pid FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'")
