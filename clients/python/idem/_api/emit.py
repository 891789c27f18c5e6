"""idem.emit and idem.aio.emit."""

from collections.abc import Mapping
from functools import partial
from typing import Any, TypedDict, Unpack
from uuid import UUID

import psycopg

from idem._adapters.psycopg import database
from idem._common.faults import Misuse, require_postgresql
from idem._common.ids import Id
from idem._common.runtime import ASYNCIO, BLOCKING, Runtime, run_blocking
from idem._outbox import write
from idem._transactions import protocols
from idem._transactions.drivers import is_idle

Writer = database.Connection | protocols.Session[Any] | protocols.ScopedSession[Any] | protocols.DjangoConnection
AsyncWriter = database.AsyncConnection | protocols.AsyncSession[Any] | protocols.AsyncScopedSession[Any]


class Options(TypedDict, total=False):
    """The keyword arguments of emit, which describes them in full."""

    headers: Mapping[str, str | None]
    """Further headers of the Kafka record."""
    once_key: str
    """A name under which the event is written only once in 90 days."""
    aggregate_type: str
    """The kind of thing that the event is about.  It is stored, but not sent."""
    aggregate_id: Id
    """The id of the thing that the event is about, which is sent as the header `ce_subject`."""
    ordered: bool
    """Whether to wait for other open transactions that have emitted to this topic and key with `ordered`."""


def emit(db: Writer, topic: str, key: Id | None, event_type: str, payload: object, **options: Unpack[Options]) -> UUID:
    """Writes an event in your transaction.  If that commits, idem's relay publishes the event to Kafka at least once.

    A SQLAlchemy session is flushed first, so that the rows that you have changed are locked before the event is
    written.  In a listener of the flush, emit from `after_flush`, by when those rows are locked.

    If the program has imported OpenTelemetry, the current trace is added to the headers, unless you pass `traceparent`
    or `tracestate` yourself.  An event with a `once_key` gets none, because a repeat from another trace would be
    refused for its different headers.  The trace is also lost if the propagator lacks W3C Trace Context, which the
    default one has, or if recovery takes over a call that a request began.  If the tracer fails, the package logs one
    warning and goes on.  Baggage is not passed on, and the trace's two headers count toward the event's limits.

    Args:
        db: What a callback of idem was given, or the psycopg connection, SQLAlchemy session or Django `connection` of
            a transaction of your own.
        topic: The Kafka topic, which must exist.
        key: The key of the Kafka record, usually the id of the thing that has changed: a string, an integer or a UUID.
            Events with the same topic and key are published in order.  With None, the event has no order.
        event_type: What has happened, such as `'order-placed'`.  It is sent as the header `ce_type`.
        payload: The value of the record.  Bytes are sent as they are, and None makes a tombstone.  Anything else is
            sent as JSON, in which a UUID, a `Decimal`, a date or a time becomes a string.  A `str` becomes a JSON
            string, so pass text that is already JSON as bytes.
        headers: Further headers of the record, by name.  `ce_id` and `ce_specversion` are refused.
        once_key: A name of up to 255 characters, under which the event is written only once.  It is for code that may
            run twice outside an idempotent request, such as a nightly job.  For 90 days, another `emit` with this name
            and the same content writes nothing, and returns the first event's id.  By default, each `emit` writes.
        aggregate_type: The kind of thing that the event is about, such as `'order'`.  It is stored with the event in
            the table `idem.outbox`, but not sent.  By default there is none.
        aggregate_id: The id of the thing that the event is about.  It is stored too, and sent as the header
            `ce_subject`.  Unlike `key`, it affects neither the partition nor the order.  By default there is none.
        ordered: With True, waits for other open transactions that have emitted to this topic and key with `ordered`,
            so that the events are published in the order of their commits.  The default is False, which is enough if
            your transactions lock a common row before they emit.

    Returns:
        The event's id, which consumers get in the header `ce_id`.

    Raises:
        idem.Misuse: `db` is no connection or session, it is in autocommit mode without an open transaction, or its
            driver is psycopg2.
        TypeError: The payload can't be written as JSON.
        ValueError: A JSON payload has a NaN or an infinity, or any text has a NUL or half of a surrogate pair.
        Exception: The driver's error, with SQLSTATE ID005 if the `once_key` was used with other content.

    Example:
        ```python
        with database.transaction() as db:
            db.execute('INSERT INTO invoices (invoice_id) VALUES (7)')
            idem.emit(db, 'shop.invoices', 7, 'invoice-due', {'amount': Decimal('49.90')},
                      once_key='invoice-due:7', aggregate_type='invoice', aggregate_id=7)
        ```
    """
    return run_blocking(write(query_on(BLOCKING, db), topic, key, event_type, payload, **options))


async def async_emit(
    db: AsyncWriter, topic: str, key: Id | None, event_type: str, payload: object, **options: Unpack[Options]
) -> UUID:
    """Writes an event in your transaction.  If that commits, idem's relay publishes the event to Kafka at least once.

    The options `headers`, `once_key`, `aggregate_type`, `aggregate_id` and `ordered`, and the exceptions, are those of
    `idem.emit`.

    Args:
        db: What a callback of idem was given, or the `AsyncConnection` or `AsyncSession` of a transaction of your own.
        topic: The Kafka topic, which must exist.
        key: The key of the Kafka record, or None.  Events with the same topic and key are published in order.
        event_type: What has happened, such as `'order-placed'`.  It is sent as the header `ce_type`.
        payload: The value of the record.  Bytes are sent as they are, None as a tombstone, and anything else as JSON.

    Returns:
        The event's id, which consumers get in the header `ce_id`.

    Example:
        ```python
        async with await psycopg.AsyncConnection.connect() as db:
            await db.execute('INSERT INTO invoices (invoice_id) VALUES (7)')
            await idem.aio.emit(db, 'shop.invoices', 7, 'invoice-due', {'invoice': 7})
        ```
    """
    return await write(query_on(ASYNCIO, db), topic, key, event_type, payload, **options)


def driver_or_session(db: Any) -> Any:
    if hasattr(db, 'ensure_connection'):  # Django's
        from idem._adapters.django.database import admit_write  # an optional dependency

        require_postgresql(db.vendor)
        admit_write(db)
        db.ensure_connection()
        return db.connection
    return db


def query_on(runtime: Runtime, db: Any, function: str = 'emit') -> protocols.Query:
    db = driver_or_session(db)
    if isinstance(db, psycopg.Connection | psycopg.AsyncConnection):
        database.require_connection(runtime, db)
        if db.autocommit and is_idle(db):
            raise Misuse(f'{function} belongs in the transaction of its cause, but this connection has none')
        return partial(database.query, runtime, db)
    if protocols.is_session(db):
        from idem._adapters.sqlalchemy.database import query  # an optional dependency

        return partial(query, runtime, db)
    given = f'{type(db).__module__}.{type(db).__name__}'
    raise Misuse(f'{function} needs a psycopg connection or a SQLAlchemy session, not a {given}')
