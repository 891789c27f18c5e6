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


def warn_of_session_key(operation: str, request: Any, principal: Id) -> None:
    try:
        key = session_key_of(request)
        if key and key in str(principal):
            warn_once(
                f'the principal of "{operation}" contains the session key, so idem stores that key in clear, and '
                'a retry runs again once it has changed, as after login(): identify a guest by a random id in a '
                'signed cookie, as under "Guests" in docs/existing-django-service.md'
            )
    except Exception as error:
        warn_once(
            f'idem could not compare the principal of "{operation}" with the session key '
            f'({type(error).__name__}): make sure that it does not contain that key, or a retry may run again'
        )


def session_key_of(request: Any) -> str | None:
    """Reading it neither loads the session nor marks it as accessed."""
    return getattr(getattr(request, 'session', None), 'session_key', None)
