"""idem.django.Database, and the connection that it lends."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

from django import db
from django.db.transaction import atomic, get_autocommit, get_rollback

from idem._adapters.django.aliases import close_broken_others, other_writes_refused, renew_others, require_durable
from idem._adapters.django.wrappers import wrapping_statements
from idem._adapters.psycopg.database import BorrowedPsycopg, Connection
from idem._common.faults import Fault, Misuse, Unavailable, classify, name_of, require_postgresql
from idem._common.outages import logging_in
from idem._common.redaction import ErrorHook, safe_to_log
from idem._common.runtime import BLOCKING
from idem._common.warnings import warn_guard_is_off
from idem._transactions.connection import BlockingDatabase, BorrowedConnection
from idem._transactions.guard import Guard, Phase
from idem._transactions.hooks import IsolatedHook
from idem._transactions.own import own_blocking_transaction
from idem._transactions.transaction import enclosing


@dataclass(frozen=True)
class Database(BlockingDatabase[Connection]):
    """Runs idem's transactions on one of Django's databases, so that callbacks can use the ORM.

    Pass it to `idem.once`, `idem.Call` and `idem.Inbox`.  Callbacks get the ORM's psycopg connection as `db`, and
    models write in the same transaction.  A write through another alias raises `idem.Misuse`, since a retry would
    repeat it.  If it may be repeated, as for an audit row, put it into `atomic(using=alias, durable=True)`, which needs
    `non_atomic_requests(alias)` if that alias has `ATOMIC_REQUESTS`.

    For a view, `idem.django.idempotent` is shorter than `once`.  idem has to commit, and raises `idem.Misuse` inside
    `atomic`.  With `ATOMIC_REQUESTS`, decorate a view function with `transaction.non_atomic_requests`.  On a class,
    that works only for `dispatch`, and takes the transaction from all handlers, so put the others into `atomic`.

    `once` and `Inbox.handle` work inside Django's `TestCase`.  A `Call` needs a `TransactionTestCase`.

    `on_commit` hooks work, and may still use the callback's connection.  If one raises an error, the work is already
    stored: a request raises that error, and an inbox logs it.

    `consume` keeps the connections of the other aliases open whatever their `CONN_MAX_AGE`, and replaces one that
    breaks.  A `Call` replaces a broken one between two tries at storing an answer, unless that alias is inside `atomic`
    or has autocommit off.  Put session settings such as `search_path` into the alias's `OPTIONS`, so that a new
    connection has them too.  What `idem.Database` says about PgBouncer and logins applies here as well.

    Args:
        using: The alias in the setting `DATABASES`, `'default'` by default.

    Example:
        A view that places one order for each `Idempotency-Key`:

        ```python
        import idem
        import idem.django
        from django.db import transaction
        from django.http import HttpResponse

        from shop.models import Order

        @transaction.non_atomic_requests
        def place_order(request):       # for a user who is signed in
            def work(db, order_id):
                Order.objects.create(order_id=order_id, customer=request.user.pk)
                idem.emit(db, 'shop.orders', order_id, 'order-placed', {'customer': request.user.pk})
                return idem.Response.json(201, {'order': order_id})

            key = request.headers.get('Idempotency-Key')
            try:
                response = idem.once(idem.django.Database(), 'order', request.user.pk, key, request.body, work)
            except idem.BadRequest as error:
                response = error.response
            except idem.Unavailable:
                return HttpResponse(status=503, headers={'Retry-After': '1'})
            headers = {name: value for name, value in response.headers}
            return HttpResponse(response.body, status=response.status, headers=headers)
        ```

        A consumer that adds a point for each order.  Save it as `shop/management/commands/consume.py`, install the
        extra `confluent-kafka`, and run `python manage.py consume`:

        ```python
        import json

        import idem
        import idem.django
        from django.core.management.base import BaseCommand
        from django.db.models import F

        from shop.models import Wallet

        def add_point(db, message):
            customer = json.loads(message.value)['customer']
            if type(customer) is not int:
                raise ValueError('customer is not an integer')
            Wallet.objects.get_or_create(customer=customer)
            Wallet.objects.filter(customer=customer).update(points=F('points') + 1)

        inbox = idem.Inbox('loyalty', idem.django.Database(), {'order-placed': add_point})

        class Command(BaseCommand):
            def handle(self, *args, **options):
                inbox.consume({'bootstrap.servers': 'kafka1:9092'}, ['shop.orders'])
        ```
    """

    using: str = db.DEFAULT_DB_ALIAS
    """The alias in the setting `DATABASES`."""

    @contextmanager
    def transaction(self) -> Iterator[Connection]:
        """Opens a transaction of your own, for example for `idem.emit`, and commits it at the end of the `with` block.

        An exception rolls it back.  Models write in the same transaction.  Unlike `atomic`, it never becomes a part of
        an outer transaction, except for that of a `TestCase`.  idem's own transactions don't go through this method, so
        overriding it does not change them.

        Returns:
            A context manager that gives the ORM's psycopg connection, as callbacks get it.

        Raises:
            idem.Misuse: It is used in a callback, even of another alias.  Or a transaction is already open, as inside
                `atomic` or with `ATOMIC_REQUESTS`, or the block has ended this one.
            idem.Unavailable: The database could not complete the transaction just now.
        """
        if alias_of_callback() == self.using:
            raise Misuse('a callback is in a transaction already: use the db that the callback is given')
        admit_write(db.connections[self.using])
        with own_blocking_transaction(self) as connection:
            yield connection

    @asynccontextmanager
    async def _borrow(self) -> AsyncIterator[BorrowedConnection]:
        wrapper = db.connections[self.using]
        try:
            connect(wrapper)
        except db.OperationalError as error:
            raise safe_to_log(Unavailable(f'could not connect: {error}')) from error
        try:
            yield BorrowedDjango(wrapper)
        except db.Error as error:
            if classify(error) in (Fault.TRANSIENT, Fault.DOUBTFUL):
                raise safe_to_log(Unavailable(f'the transaction failed with {name_of(error)}: try again')) from error
            raise

    @contextmanager
    def _like_a_request(self) -> Iterator[None]:
        renew_others(self.using)
        try:
            yield
        finally:
            renew_others(self.using)

    def _close_broken_connections(self) -> None:
        close_broken_others(self.using)


def admit_write(wrapper: Any) -> None:
    """For writes through the driver's connection, which Django's execute wrappers don't see."""
    transaction = enclosing.get()
    if transaction is not None and alias_of_callback() not in (None, wrapper.alias):
        require_durable(transaction.guard, wrapper)


def alias_of_callback() -> str | None:
    """That of the transaction whose callback is running, if it is one of Django's."""
    transaction = enclosing.get()
    if transaction is None or transaction.guard.phase is not Phase.IN_CALLBACK:
        return None
    return transaction.borrowed.wrapper.alias if isinstance(transaction.borrowed, BorrowedDjango) else None


def connect(wrapper: Any) -> None:
    require_postgresql(wrapper.vendor)
    if wrapper.connection is not None and wrapper.connection.closed:
        wrapper.close()  # outside a request, Django would never open another
    wrapper.cursor().close()  # it connects, after the health check that is due
    if is_in_transaction(wrapper):
        raise Misuse(
            'idem has to commit, but a transaction is already open: call it outside atomic. '
            'With ATOMIC_REQUESTS, put non_atomic_requests on top of a view function. For a class, '
            'put idem.django.idempotent on the class that the URL names, and not only on its base, or '
            'decorate dispatch with non_atomic_requests and the other handlers with atomic. '
            "If a middleware opens the transaction, don't use idem in this view, except as under "
            '"django-reversion" in docs/existing-django-service.md'
        )


def is_in_transaction(wrapper: Any) -> bool:
    """That of a TestCase does not count."""
    return not get_autocommit(wrapper.alias) and not is_in_test_case(wrapper)


def is_in_test_case(wrapper: Any) -> bool:
    """Whether the innermost atomic block is a TestCase's.  atomic(durable=True) reads the same mark."""
    return getattr(innermost_block(wrapper), '_from_testcase', False)


def innermost_block(wrapper: Any) -> object:
    blocks = getattr(wrapper, 'atomic_blocks', [])
    return blocks[-1] if blocks else None


class BorrowedDjango(BorrowedPsycopg):
    def __init__(self, wrapper: Any) -> None:
        super().__init__(BLOCKING, wrapper.connection)
        self.wrapper = wrapper

    @asynccontextmanager
    async def begin(self, guard: Guard) -> AsyncIterator[None]:
        def admit(execute: Callable[..., object], statement: str, *more: object) -> object:
            guard.admit(statement)
            return execute(statement, *more)

        with (
            self.own_atomic(),
            wrapping_statements(self.wrapper, admit),
            other_writes_refused(self.wrapper.alias, guard),
        ):
            yield
            if get_rollback(self.wrapper.alias):
                raise safe_to_log(RuntimeError('a callback has asked for a rollback, or has hidden an error'))

    @contextmanager
    def own_atomic(self) -> Iterator[None]:
        """After a lost session, Django logs in again at once.  If that fails, it raises the error of that login."""
        try:
            with atomic(self.wrapper.alias):
                yield
        except Exception:
            with logging_in() if self.wrapper.connection is None else nullcontext():
                raise

    def is_in_test(self) -> bool:
        return is_in_test_case(self.wrapper)

    @asynccontextmanager
    async def autocommit(self) -> AsyncIterator[None]:
        async with nullcontext() if self.is_in_test() else super().autocommit():
            yield

    @contextmanager
    def isolating_hooks(self, report: ErrorHook) -> Iterator[None]:
        earlier = len(self.commit_hooks())
        yield
        hooks = self.commit_hooks()  # a rollback to a savepoint replaces the list
        hooks[earlier:] = [
            (savepoints, hook if robust else IsolatedHook(hook, report), robust)
            for savepoints, hook, robust in hooks[earlier:]
        ]

    def commit_hooks(self) -> list[Any]:
        if not hasattr(self.wrapper, 'run_on_commit'):
            warn_guard_is_off("the isolation of a batch's commit hooks", "Django's run_on_commit")
        return getattr(self.wrapper, 'run_on_commit', [])

    async def discard(self) -> None:
        self.driver.close()  # so that Django's pool does not keep it
        self.wrapper.close()
