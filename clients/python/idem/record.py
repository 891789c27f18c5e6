"""Claiming a key and storing its response, in transactions that really commit."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple
from uuid import UUID

import psycopg
from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb, JsonbLoader

Connection = psycopg.Connection[Any]


class Response(NamedTuple):
    status: int
    body: bytes
    headers: Sequence[Sequence[str]] = (('content-type', 'application/json'),)


class BadRequest(Exception):
    """The client's key or body is at fault: answer 400."""

    def __init__(self, code: str) -> None:
        super().__init__(code)
        self.code = code


@dataclass(frozen=True)
class Database:
    """connect lends a connection for one transaction; atomic is an ORM's own way to open that transaction."""

    connect: Callable[[], AbstractContextManager[Connection]]
    atomic: Callable[[], AbstractContextManager[object]] | None = None

    @contextmanager
    def transaction(self) -> Iterator[Connection]:
        with self.connect() as db:
            require_idle(db)
            with replicated(db), (self.atomic or db.transaction)():
                yield db
                # Raises if a callback hid an error, after which COMMIT would silently roll back.
                (xid,), = query(db, 'SELECT pg_current_xact_id_if_assigned()::text')
            require_idle(db)    # an ORM begins lazily: its outer transaction may show only now
            if self.atomic and xid:
                with db.transaction():
                    if query(db, 'SELECT pg_xact_status(%s::xid8) AS state', xid)[0].state != 'committed':
                        raise RuntimeError('the ORM rolled the transaction back: do not hide errors in a callback')


@contextmanager
def replicated(db: Connection) -> Iterator[None]:
    """Raises after a COMMIT whose wait for the standby was cancelled, which the server reports by a mere warning."""
    sources = []

    def note(notice: psycopg.errors.Diagnostic) -> None:
        sources.append(notice.source_function)

    db.add_notice_handler(note)
    try:
        yield
    finally:
        db.remove_notice_handler(note)
    if 'SyncRepWaitForLSN' in sources:
        raise psycopg.OperationalError('the standby may lack this commit: try again')


def require_idle(db: Connection) -> None:
    if db.info.transaction_status in (psycopg.pq.TransactionStatus.INTRANS, psycopg.pq.TransactionStatus.INERROR):
        raise RuntimeError('idem has to commit, but a transaction is already open; '
                           'in Django, use non_atomic_requests and TransactionTestCase')


def query(db: Connection, sql: str, *values: object) -> list[Any]:
    with psycopg.Cursor(db, row_factory=namedtuple_row) as cursor:
        cursor.adapters.register_loader('jsonb', JsonbLoader)   # Django's connections return it as a string
        return cursor.execute(sql, values).fetchall()


def claim(db: Connection, sql: str, *values: object) -> Any:
    """Only in this statement do errors about a key or a body concern the client's."""
    try:
        return query(db, sql, *values)[0]
    except psycopg.Error as error:
        if error.diag.column_name == 'body':
            raise BadRequest('request_malformed') from error
        if error.diag.column_name == 'idempotency_key':
            missing = error.sqlstate == '22004'
            raise BadRequest('idempotency_key_missing' if missing else 'idempotency_key_malformed') from error
        raise


def sendable(key: str | None) -> str | None:
    """A key with a NUL can't reach the server, which checks everything else."""
    if key and '\0' in key:
        raise BadRequest('idempotency_key_malformed')
    return key


def response_of(row: Any) -> Response:
    return Response(row.status, row.body or b'', row.headers)


def complete(db: Connection, principal: str, key: str | None, attempt: int, response: Response) -> Response:
    if response.status >= 500:
        raise ValueError('a stored 5xx would be replayed to every retry: raise an exception instead')
    return response_of(query(db, 'SELECT * FROM idem_complete(%s, %s, %s, %s, %s, %s)',
                             principal, key, attempt, response.status, response.body, Jsonb(response.headers))[0])


def once(database: Database, operation: str, principal: str, key: str | None, request: bytes,
         work: Callable[[Connection, UUID], Response]) -> Response:
    """Runs work(db, resource_id) once per key, in one transaction.  An exception leaves the key unused."""
    with database.transaction() as db:
        row = claim(db, 'SELECT * FROM idem_try_insert(%s, %s, idem_hash(%s), %s)',
                    principal, sendable(key), request, operation)
        return complete(db, principal, key, row.attempt, work(db, row.resource_id)) if row.run else response_of(row)
