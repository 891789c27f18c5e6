"""Decides from a view's response whether its transaction is rolled back."""

from collections.abc import Callable
from functools import partial
from typing import Any

from django.db import connections, transaction
from psycopg.pq import TransactionStatus

from idem._adapters.django.database import innermost_block


class Rollback:
    """Create it inside idem's transaction, before the view runs."""

    def __init__(self, using: str) -> None:
        self.wrapper = connections[using]
        self.own_block = innermost_block(self.wrapper)
        self.is_deferred = False

    def defer_for(self, view: Any) -> None:
        """With ATOMIC_REQUESTS, REST framework's handle_exception asks for a rollback.

        A view may call it only to format an error, as for one item of a batch, and go on.  So its response decides.
        """
        if self.wrapper.settings_dict['ATOMIC_REQUESTS']:
            view.handle_exception = partial(self._call_deferring, view.handle_exception)

    def is_due(self, response: Any) -> bool:
        # REST framework marks what its exception handler returns, which some services send with a 200.
        is_refusal = response.status_code >= 400 or getattr(response, 'exception', False)
        return bool(response.status_code >= 500 or (is_refusal and (self.is_deferred or self._is_broken())))

    def _call_deferring(self, handle_exception: Callable[..., Any], /, *args: object, **kwargs: object) -> Any:
        if self.own_block is None or innermost_block(self.wrapper) is not self.own_block or self._is_broken():
            return handle_exception(*args, **kwargs)
        with transaction.atomic(self.wrapper.alias):
            try:
                return handle_exception(*args, **kwargs)
            finally:
                self.is_deferred |= transaction.get_rollback(self.wrapper.alias)

    def _is_broken(self) -> bool:
        status = self.wrapper.connection.info.transaction_status
        return bool(transaction.get_rollback(self.wrapper.alias) or status == TransactionStatus.INERROR)
