"""What a request has done in its session before it calls idem.  That commits only if the request runs."""

from collections.abc import Awaitable, Callable
from typing import Any

import psycopg
from sqlalchemy.orm import Session

from idem._common.redaction import safe_to_log
from idem._transactions.connection import UnclaimedChanges

# The lateral reference makes the server ask before it runs the statement.
AFTER_OTHERS = """
SELECT own.*, had_written FROM (SELECT pg_current_xact_id_if_assigned() IS NOT NULL AS had_written OFFSET 0) AS before,
    LATERAL (SELECT * FROM ({}) AS statement WHERE had_written IS NOT NULL OFFSET 0) AS own"""


class EarlierWork:
    def __init__(self) -> None:
        self.is_continued = False  # the current transaction began before idem was called
        self.has_changes = False
        self.was_dropped = False

    def begin(self, session: Session, is_continued: bool) -> None:
        self.is_continued = is_continued
        self.has_changes = bool(session.new or session.dirty or session.deleted)

    def end(self) -> None:
        self.is_continued = self.has_changes = False

    async def query_first(self, query: Callable[[str], Awaitable[list[Any]]], sql: str) -> list[Any]:
        """Only the server knows of changes that were flushed, or made in SQL."""
        if not self.is_continued:
            return await query(sql)
        rows = await query(AFTER_OTHERS.format(sql))
        self.has_changes |= bool(rows and rows[0].had_written)
        return rows

    def adopt(self) -> None:
        if self.was_dropped:
            raise safe_to_log(
                psycopg.errors.SerializationFailure('the record changed while the session was rolled back: try again')
            )
        self.has_changes = False

    def require_adopted(self) -> None:
        if self.has_changes:
            self.was_dropped = True
            raise UnclaimedChanges
