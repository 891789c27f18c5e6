"""What takes private or undocumented parts of SQLAlchemy.  Each function does without its part if that is missing."""

from collections.abc import Callable, Iterator, MutableSequence
from contextlib import contextmanager

from sqlalchemy import Connection
from sqlalchemy.exc import StatementError
from sqlalchemy.orm import Session, SessionTransaction

from idem._common.warnings import warn_guard_is_off


def has_other_connection(transaction: SessionTransaction, connection: Connection) -> bool:
    """Whether the session has used another bind, before any listener of ours could see that."""
    if not hasattr(transaction, '_connections'):
        warn_guard_is_off(
            'the refusal of a session that has used another engine', "SQLAlchemy's SessionTransaction._connections"
        )
        return False
    return any(held[0] is not connection for held in transaction._connections.values())


def has_begin_listener(session: Session, connection: Connection) -> bool:
    """In doubt it has one, which only costs a BEGIN and a COMMIT."""
    try:
        return bool(session.dispatch.after_begin or connection.dispatch.begin)
    except AttributeError:
        warn_guard_is_off('the saving of BEGIN and COMMIT around a single statement', "SQLAlchemy's dispatch")
        return True


def commit_listeners(session: Session) -> MutableSequence[Callable[..., object]]:
    """Those of this one session, and not of its class."""
    try:
        listeners: MutableSequence[Callable[..., object]] = session.dispatch.after_commit.listeners
    except AttributeError:
        warn_guard_is_off("the isolation of a batch's commit hooks", "SQLAlchemy's dispatch")
        return []
    return listeners


@contextmanager
def close_deferred(connection: Connection) -> Iterator[None]:
    """A session gives its connection back with the commit.  We still need it for COMMIT's warnings and idem_confirm."""
    overrides = getattr(connection, '__dict__', {})
    overrides['close'] = lambda: None
    try:
        yield
    finally:
        del overrides['close']
        if connection.closed:
            warn_guard_is_off(
                'the discarding of a connection that has failed', "a way to replace SQLAlchemy's Connection.close"
            )
        connection.close()


def hide_parameters(error: StatementError) -> None:
    """The error's message would quote a body."""
    if hasattr(error, 'hide_parameters'):
        error.hide_parameters = True
    else:
        warn_guard_is_off("the hiding of bodies in an error's message", "SQLAlchemy's StatementError.hide_parameters")
