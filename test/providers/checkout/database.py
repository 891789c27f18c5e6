"""The shop's database, as its administrator sees it.  The PG* variables name it."""

from functools import cache
from pathlib import Path

import psycopg

RECIPE = Path(__file__).parents[3] / 'examples/recipes/stripe-checkout'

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
    sql((RECIPE / 'schema.sql').read_text())
    sql(DEMAND_DURABLE_INTENTS)
    sql(DURABILITY_TRIGGER)


def reset(order):
    sql('DELETE FROM idem.idempotency; DELETE FROM idem.resolution; DELETE FROM idem.outbox')
    sql('DELETE FROM payment; DELETE FROM orders')
    sql('INSERT INTO orders VALUES (%s, 42)', order)


@cache
def times_of(table):
    return column(
        "SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass AND atttypid = 'timestamptz'::regtype", table
    )


def age(seconds, db=None):
    """Moves all times of the records and payments into the past."""
    for table in 'idem.idempotency', 'payment':
        changes = ', '.join(f"{name} = {name} - interval '{seconds} s'" for name in times_of(table))
        (db or session()).execute(f'UPDATE {table} SET {changes}')


def blocked_sessions():
    return column("SELECT pid FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'")


def source_of(name, *replacements):
    """A file of the recipe, in which each old text is there once and is replaced."""
    text = (RECIPE / name).read_text()
    for old, new in replacements:
        assert text.count(old) == 1, f'{name} has "{old}" {text.count(old)} times'
        text = text.replace(old, new)
    return text
