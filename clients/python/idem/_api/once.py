"""idem.once and idem.aio.once."""

from collections.abc import Awaitable, Callable, Collection
from datetime import timedelta
from uuid import UUID

from idem._api.databases import database_of
from idem._common.ids import Id
from idem._common.runtime import ASYNCIO, BLOCKING, run_blocking
from idem._requests.record import Mode, Request, run_once, target_of
from idem._requests.response import Response
from idem._transactions.protocols import Asyncio, Blocking


def once[Handle](
    database: Blocking[Handle],
    operation: str,
    principal: Id,
    key: Id | None,
    request: bytes | None,
    work: Callable[[Handle, UUID], Response],
    *,
    path: str | None = None,
    mode: Mode = 'exact',
    request_hash: bytes | None = None,
    also_accept: Collection[bytes] | None = None,
    retention: timedelta | None = None,
) -> Response:
    """Runs `work` once for each idempotency key, and returns its stored response to every retry.

    The key, all that `work` writes and the response commit in one transaction.  If `work` raises an exception, the
    transaction is rolled back, the key stays unused, and `once` raises that exception.

    With a request's SQLAlchemy session, idem continues the session's transaction and commits it.  Changes that the
    session already has are committed if `work` runs, but rolled back if the request is replayed or refused.  So commit
    beforehand what must be written in every case.  The session's objects may be expired afterwards.

    Args:
        database: An `idem.Database`, an `idem.django.Database`, an `idem.sqlalchemy.Database`, or the request's
            SQLAlchemy session, such as Flask's `db.session`.
        operation: The name of this kind of request, such as `'order'`.  A key that was used for another operation
            gets a 409, so don't rename it while its keys are remembered.
        principal: Whoever owns the key, such as the id of the authenticated user: a string, an integer or a UUID.
            Each principal has keys of its own.
        key: The value of the header `Idempotency-Key`, of 1 to 255 characters.  Pass None if the header is missing,
            which raises `idem.BadRequest`.
        request: The body as it was received, or None if there is none.  Only its hash is stored, so that a key that is
            reused for another body gets a 409.
        work: Called as `work(db, resource_id)`, with the connection or session of the transaction and a new UUID for
            the row that it creates.  It returns an `idem.Response`, which is stored even if it is a 4xx.  A 429 is
            returned but rolled back, and so is the `operation_in_progress` or `operation_uncertain` of a nested call.
            Write only through `db`, don't commit, and do nothing that a rollback can't undo.  Requests with different
            keys run concurrently, so lock a row before you change it.
        path: The request's path with its query string, such as `'/orders/7/cancel'`.  Pass it whenever the URL names a
            resource, so that a key that is reused for another one gets a 409.  By default, only the body is hashed.
            Adding it to a running endpoint changes the hash, so retries of earlier requests need `also_accept`.
        mode: How the body is hashed.  The default, `'exact'`, compares JSON by content, with all digits of its numbers.
            `'jcs'` rounds numbers to doubles, as in RFC 8785.  `'raw'` compares the bytes, for a body that is not JSON.
        request_hash: A hash of your own, of 16 to 64 bytes, such as the result of the SQL function `idem_request_hmac`.
            `request` and `path` must then be None.  By default, idem hashes the body.
        also_accept: Further hashes that count as the same request, each of 16 to 64 bytes; by default there are none.
            Use it while you change the way you hash, or rotate the secret of a keyed hash as the manual's page
            "Hashes" describes.  They are only compared: a new key is stored with the hash of the body or
            `request_hash`.
        retention: How long the key is remembered.  The default is the setting `idem.record_retention`, which is
            3 days unless you have changed it.  A later retry runs as a new request.  The response itself is kept for at
            most `idem.response_retention`, 3 days by default, after which a retry gets the 409
            `operation_result_expired`.

    Returns:
        The response to send, unchanged.  It is that of `work`, or for a retry the stored one with the header
        `idempotent-replayed: true`.  It can also be one of idem's own, such as a 409 while the first request is still
        running: see `idem.Response.code`.

    Raises:
        idem.BadRequest: The key is missing or malformed, or the body is not valid JSON.  Send its `response`.
        idem.Unavailable: The database could not complete the transaction just now.  Answer with a 503.
        idem.Misuse: A transaction is already open, `work` has committed or has taken a second connection, or `work`
            or `database` is of the wrong kind.
        ValueError: `work` has returned a 5xx, or `request_hash` is given together with `request` or `path`.
        TypeError: `work` has returned no response, or `also_accept` is not a list of bytes.
        Exception: The driver's error with SQLSTATE 22023, if a hash has a wrong length.

    Example:
        ```python
        def work(db, order_id):
            db.execute('INSERT INTO orders (order_id, customer) VALUES (%s, 42)', [order_id])
            return idem.Response.json(201, {'order': order_id})

        first = idem.once(database, 'order', 42, 'key-1', b'{"item": "tea"}', work)
        retry = idem.once(database, 'order', 42, 'key-1', b'{"item": "tea"}', work)
        assert retry.body == first.body
        ```

        If the URL names a resource, pass its path:

        ```python
        cancelled = idem.once(database, 'cancel', 42, 'key-3', None, work, path='/orders/7/cancel')
        another = idem.once(database, 'cancel', 42, 'key-3', None, work, path='/orders/8/cancel')
        assert another.code == 'idempotency_key_reused'
        ```

        A form is not JSON, so it needs the mode `raw`:

        ```python
        response = idem.once(database, 'order', 42, 'key-2', b'item=tea&count=2', work, mode='raw')
        assert response.status == 201
        ```
    """
    return run_blocking(
        run_once(
            database_of(BLOCKING, database),
            Request(operation, principal, key, request, mode, request_hash, retention, also_accept, target_of(path)),
            work,
        )
    )


async def async_once[Handle](
    database: Asyncio[Handle],
    operation: str,
    principal: Id,
    key: Id | None,
    request: bytes | None,
    work: Callable[[Handle, UUID], Awaitable[Response]],
    *,
    path: str | None = None,
    mode: Mode = 'exact',
    request_hash: bytes | None = None,
    also_accept: Collection[bytes] | None = None,
    retention: timedelta | None = None,
) -> Response:
    """Awaits `work` once for each idempotency key, and returns its stored response to every retry.

    The key, all that `work` writes and the response commit in one transaction.  An exception in `work` leaves the key
    unused.  The other arguments, the exceptions and the rules for a request's session are those of `idem.once`.

    Args:
        database: An `idem.aio.Database`, an `idem.sqlalchemy.AsyncDatabase`, or the request's `AsyncSession`.
        operation: The name of this kind of request, such as `'order'`.
        principal: Whoever owns the key, such as the id of the authenticated user.
        key: The value of the header `Idempotency-Key`, or None if it is missing.
        request: The body as it was received, or None if there is none.  Unless it is JSON, pass `mode='raw'`.
        work: An `async def work(db, resource_id)`, which writes through `db` and returns an `idem.Response`.
            `resource_id` is a new UUID for the row that it creates.
        path: The request's path with its query string.  Pass it whenever the URL names a resource.

    Returns:
        The response to send: that of `work`, the stored one, or one of idem's own, such as a 409.

    Raises:
        idem.BadRequest: The key is missing or malformed, or the body is not valid JSON.  Send its `response`.
        idem.Unavailable: The database could not complete the transaction just now.  Answer with a 503.

    Example:
        ```python
        async def work(db, order_id):
            await db.execute('INSERT INTO orders (order_id, customer) VALUES (%s, 42)', [order_id])
            return idem.Response.json(201, {'order': order_id})

        response = await idem.aio.once(database, 'order', 42, 'key-1', b'{"item": "tea"}', work)
        ```
    """
    return await run_once(
        database_of(ASYNCIO, database),
        Request(operation, principal, key, request, mode, request_hash, retention, also_accept, target_of(path)),
        work,
    )
