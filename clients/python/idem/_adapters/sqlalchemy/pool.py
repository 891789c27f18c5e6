"""Takes a connection from SQLAlchemy's pool."""

from collections.abc import Iterator
from contextlib import contextmanager

from sqlalchemy import exc

from idem._common.faults import Unavailable
from idem._common.outages import is_of_driver
from idem._common.redaction import safe_to_log
from idem._transactions.pool import own_request


@contextmanager
def connecting() -> Iterator[None]:
    """Around the package's own request for a connection."""
    try:
        with own_request():
            yield
    except TypeError, ValueError, exc.ProgrammingError, exc.InvalidRequestError:  # a wrong option or session
        raise
    except Exception as error:  # each driver has classes of its own
        unavailable = Unavailable(f'could not connect: {error}')
        raise (safe_to_log(unavailable) if is_of_driver(error) else unavailable) from error
