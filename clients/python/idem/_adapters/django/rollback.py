"""Decides from a view's response whether its transaction is rolled back.

REST framework's handle_exception has a say in that, so this module wraps it twice: contain_rollback for calls outside
idem's transaction, and Rollback for calls inside it.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from django.db import connections, transaction
from psycopg.pq import TransactionStatus

from idem._adapters.django.database import innermost_block, is_in_transaction


def contain_rollback(view: Any, using: str) -> None:
    """With ATOMIC_REQUESTS, REST framework's exception handler asks for a rollback of whichever block is open.

    In a TestCase, that would be the test's own, so the exception handler gets a block for itself.
    """
    if not hasattr(view, 'handle_exception') or not connections[using].settings_dict['ATOMIC_REQUESTS']:
        return
    handle_exception = view.handle_exception

    def contained(*args: object, **kwargs: object) -> Any:
        if is_in_transaction(connections[using]):  # the view's, for which the rollback is meant
            return handle_exception(*args, **kwargs)
        with transaction.atomic(using):
            return handle_exception(*args, **kwargs)

    view.handle_exception = contained


def is_refusal(response: Any) -> bool:
    """REST framework marks what its exception handler returns, which some services send with a 200."""
    return bool(response.status_code >= 400 or getattr(response, 'exception', False))


class Rollback:
    """Create it inside idem's transaction, before the view runs."""

    def __init__(self, using: str) -> None:
        self.wrapper = connections[using]
        self.own_block = innermost_block(self.wrapper)
        self.is_deferred = False
        self.has_undone_inner_block = False

    def defer_for(self, view: Any) -> None:
        """With ATOMIC_REQUESTS, REST framework's handle_exception asks for a rollback.

        A view may call it only to format an error, as for one item of a batch, and go on.  So its response decides.
        """
        if self.wrapper.settings_dict['ATOMIC_REQUESTS']:
            view.handle_exception = partial(self._call_deferring, view.handle_exception)

    def is_due(self, response: Any) -> bool:
        return bool(response.status_code >= 500 or (is_refusal(response) and (self.is_deferred or self._is_broken())))

    def _call_deferring(self, handle_exception: Callable[..., Any], /, *args: object, **kwargs: object) -> Any:
        block = innermost_block(self.wrapper)
        if block is None:  # dispatch handles a raised error after idem's transaction
            return handle_exception(*args, **kwargs)
        if block is not self.own_block:  # the view's own, which may be meant to roll back
            response = handle_exception(*args, **kwargs)
            self.has_undone_inner_block |= transaction.get_rollback(self.wrapper.alias)
            return response
        if self._is_broken():
            return handle_exception(*args, **kwargs)
        with transaction.atomic(self.wrapper.alias):
            try:
                return handle_exception(*args, **kwargs)
            finally:
                self.is_deferred |= transaction.get_rollback(self.wrapper.alias)

    def _is_broken(self) -> bool:
        status = self.wrapper.connection.info.transaction_status
        return bool(transaction.get_rollback(self.wrapper.alias) or status == TransactionStatus.INERROR)
