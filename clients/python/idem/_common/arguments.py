"""Errors for an argument of the wrong type, which name it and say what to pass.

An application may have taught its driver any type.  So the driver is asked first, and only its refusal is explained.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from uuid import UUID

import psycopg

from idem._common.faults import causes, sqlstate_of
from idem._common.redaction import safe_to_log

CANNOT_CAST = '42846'
# How psycopg, psycopg2 and asyncpg refuse a value before they send it.  Only asyncpg gives that a SQLSTATE.
REFUSAL_CLASSES = ('ProgrammingError', 'DataError')
REFUSAL_STATES = ('', '22000')


class WrongArgument(TypeError, psycopg.ProgrammingError):
    """psycopg's own refusal is a ProgrammingError."""


class Expected(NamedTuple):
    types: tuple[type, ...]
    description: str
    advice: str

    def error(self, name: str, value: object) -> WrongArgument:
        message = f'{name} must be {self.description}, not {type(value).__name__}: {self.advice}'
        return safe_to_log(WrongArgument(message))


ID = Expected((str, int, UUID, bytes), 'a str, an int or a UUID', "pass an id, such as a model's primary key")
PRINCIPAL = ID._replace(advice="pass the user's id, such as request.user.pk")
KEY = ID._replace(advice='pass the value of the header Idempotency-Key')
REQUEST = Expected((bytes, bytearray, memoryview, str), 'bytes',
                   "pass the raw body, such as Django's request.body, Flask's request.get_data() "
                   "or FastAPI's await request.body()")
RESPONSE_BODY = REQUEST._replace(advice='for a JSON document, return idem.Response.json(status, document)')


@contextmanager
def explaining(**arguments: tuple[object, Expected]) -> Iterator[None]:
    """Around a statement that sends these arguments."""
    try:
        yield
    except Exception as error:
        unusual = [(name, value, expected) for name, (value, expected) in arguments.items()
                   if value is not None and not isinstance(value, expected.types)]
        if not unusual or not is_refused_value(error):
            raise
        named = [(name, value, expected) for name, value, expected in unusual if is_named(type(value), error)]
        name, value, expected = (named or unusual)[0]
        raise expected.error(name, value) from error


def is_refused_value(error: Exception) -> bool:
    state = sqlstate_of(error)
    return state == CANNOT_CAST or (
        state in REFUSAL_STATES and any(type(cause).__name__ in REFUSAL_CLASSES for cause in causes(error)))


def is_named(kind: type, error: Exception) -> bool:
    """Of two unusual arguments, the driver may know one."""
    return kind.__name__ in str(error).partition('\n')[0]
