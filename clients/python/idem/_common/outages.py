"""Judges a database error by where it arose.  That comes before its SQLSTATE, which a proxy chooses freely."""

from collections.abc import Iterator
from contextlib import contextmanager

from idem._common.faults import (
    INTERNAL_ERROR,
    Fault,
    Misuse,
    NoSession,
    causes,
    classify,
    connection_errors,
    has_text_of_refusal,
    library_of,
    name_of,
    sqlstate_of,
)
from idem._common.redaction import safe_to_log

REFUSALS = ('28', '3D', '42')
SESSION_TIMEOUTS = ('25P03', '25P04')
DRIVERS = ('psycopg', 'psycopg_pool', 'asyncpg', 'sqlalchemy', 'socket', 'ssl')
# With a SQLSTATE, an error has that as its name.
NO_CONNECTION = (('psycopg2', 'OperationalError'), ('asyncpg', 'TargetServerAttributeNotMatched'))
OF_LOGIN = '_idem_of_login'  # an attribute of an error, which has to keep its class


@contextmanager
def logging_in() -> Iterator[None]:
    """The database's error at login is an outage, unless it is a refusal."""
    try:
        yield
    except Exception as error:
        # The program's function that connects may also fail by itself, or in a statement of its own.
        is_of_database = connection_errors(error) or is_fatal(error)
        is_refusal = sqlstate_of(error).startswith(REFUSALS) or has_text_of_refusal(error)
        if is_of_database and not is_refusal and hides_outage(error):
            raise safe_to_log(NoSession(f'the login failed with {name_of(error)}: try again')) from error
        vars(error)[OF_LOGIN] = True
        raise


def raise_for_lost_session(error: Exception) -> None:
    """An error that has ended the session is an outage, unless the session has run into its own time limit."""
    if hides_outage(error) and sqlstate_of(error) not in SESSION_TIMEOUTS:
        raise safe_to_log(NoSession(f'the session ended with {name_of(error)}: try again')) from error


def may_soon_be_repaired(error: BaseException) -> bool:
    """Whether an error that is no outage is still worth waiting for, so as to store a provider's answer."""
    if isinstance(error, Misuse):
        return False
    return is_of_login(error) or sqlstate_of(error) == INTERNAL_ERROR or is_invalidated(error) or is_unreachable(error)


def is_unreachable(error: BaseException) -> bool:
    """Whether a callback's own psycopg2 or asyncpg could not connect, as to a replica, or has lost that connection."""
    *_, innermost = causes(error)
    if (library_of(innermost), name_of(innermost)) in NO_CONNECTION:
        return True
    # This error's class also serves for mistakes.
    return library_of(innermost) == 'asyncpg' and str(innermost).endswith('connection is closed')


def is_invalidated(error: BaseException) -> bool:
    """Whether SQLAlchemy has dropped a dead connection, such as a replica's.  Only psycopg's error would show that."""
    return any(getattr(cause, 'connection_invalidated', False) for cause in causes(error))


def is_of_login(error: BaseException) -> bool:
    return OF_LOGIN in vars(error)


def hides_outage(error: Exception) -> bool:
    """Whether its SQLSTATE would have it taken for another kind of fault."""
    return bool(sqlstate_of(error)) and not isinstance(error, Misuse) and classify(error) is not Fault.TRANSIENT


def is_fatal(error: Exception) -> bool:
    reports = [getattr(cause, 'diag', cause) for cause in causes(error)]
    return any(getattr(report, 'severity', None) == 'FATAL' for report in reports)


def is_of_driver(error: BaseException) -> bool:
    """Unlike that of the program's function for the password, its message quotes no secret."""
    *_, innermost = causes(error)
    return library_of(innermost) in DRIVERS or isinstance(innermost, ConnectionError)


def reason_for_retry(error: BaseException) -> str:
    """For the log.  An error of connecting quotes no data, and with libpq its text is all there is to know."""
    for cause in connection_errors(error):
        text = ' '.join(str(cause).split())
        if text.startswith(('connection ', 'could not connect')) and is_of_driver(error):
            return f'{name_of(error)}: {text}'
    return name_of(error)
