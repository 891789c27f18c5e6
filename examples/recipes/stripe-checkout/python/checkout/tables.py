"""What paying and refunding share of the database."""

from typing import Any
from uuid import UUID

import psycopg
from psycopg.rows import namedtuple_row

from .settings import database

type Db = psycopg.Connection[Any]


def rows(db: Db, sql: str, *values: object) -> list[Any]:
    cursor = db.cursor(row_factory=namedtuple_row).execute(sql, values)
    return cursor.fetchall() if cursor.description else []


def query(sql: str, *values: object) -> list[Any]:
    """In a transaction of its own."""
    with database.transaction() as db:
        return rows(db, sql, *values)


def lock(db: Db, order: UUID) -> Any:
    """All that changes an order's money takes turns here.  Under REPEATABLE READ, SELECT FOR UPDATE would not do."""
    locked = rows(db, 'UPDATE orders SET state = state WHERE order_id = %s RETURNING state, amount, currency', order)
    return locked[0] if locked else None


def require_amount(amount: object) -> None:
    """The database would round 49.90 to 50 cents."""
    if not isinstance(amount, int):
        raise TypeError("an amount is an int in its currency's smallest unit, such as 4990 for 49.90 euros")


def require_id(value: object, name: str) -> None:
    """A missing key would be the same each time, so that a second refund or renewal passed for a repeat."""
    if value is None or value == '':
        raise ValueError(f'the {name} is missing')
