"""Django's session, which is outside the view's transaction.  A request may have none, or one of another library."""

from typing import Any

from idem._common.ids import Id
from idem._common.warnings import warn_once


def save_session(operation: str, request: Any) -> None:
    """A commit hook.  The middleware saves nothing if a later hook fails or an ASGI client hangs up.

    A retry would then be replayed without the session's changes.  Saving inside the transaction is no cure: the
    session may be stored elsewhere, and its row's lock could cause a deadlock.
    """
    try:
        if session_key_of(request) and getattr(request.session, 'modified', False):
            request.session.save()
    except Exception as error:  # the middleware saves it too, and its failure decides the response
        warn_once(
            f'"{operation}" has committed, but its session could not be saved ({type(error).__name__}), so a '
            "retry may be replayed without the session's changes: unless the user had just logged out, check "
            'the session store, and that the view puts only serializable values into the session'
        )


def has_session_key(request: Any, principal: Id) -> bool:
    try:
        key = session_key_of(request)
    except Exception:  # then the principal's function could not read it either, and save_session reports the error
        return False
    return isinstance(key, str) and key != '' and key in str(principal)


def session_key_of(request: Any) -> str | None:
    """Reading it neither loads the session nor marks it as accessed."""
    return getattr(getattr(request, 'session', None), 'session_key', None)
