"""Errors for an argument of the wrong type, which name it and say what to pass.

An application may have taught its driver any type.  So the driver is asked first, and only its refusal is explained.
That is a note on the driver's error, whose class a program may catch.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from uuid import UUID

from idem._common.faults import Advice, causes, sqlstate_of

CANNOT_CAST = '42846'
# How psycopg and asyncpg refuse a value before they send it.  Only asyncpg gives that a SQLSTATE.
REFUSALS = (('ProgrammingError', ''), ('DataError', '22000'))


class Expected(NamedTuple):
    types: tuple[type, ...]
    description: str
    advice: str

    def explain(self, name: str, value: object) -> Advice:
        return Advice(f'{name} must be {self.description}, not {type(value).__name__}: {self.advice}')


ID = Expected((str, int, UUID, bytes), 'a str, an int or a UUID', "pass an id, such as a model's primary key")
PRINCIPAL = ID._replace(advice="pass the user's id, such as request.user.pk")
KEY = ID._replace(advice='pass the value of the header Idempotency-Key')
REQUEST = Expected(
    (bytes, bytearray, memoryview, str),
    'bytes',
    "pass the raw body, such as Django's request.body, Flask's request.get_data() or FastAPI's await request.body()",
)
RESPONSE_BODY = REQUEST._replace(advice='for a JSON document, return idem.Response.json(status, document)')


@contextmanager
def explaining(**arguments: tuple[object, Expected]) -> Iterator[None]:
    """Around a statement that sends these arguments."""
    try:
        yield
    except Exception as error:
        unusual = [
            (name, value, expected)
            for name, (value, expected) in arguments.items()
            if value is not None and not isinstance(value, expected.types)
        ]
        if unusual and is_refused_value(error):
            named = [(name, value, expected) for name, value, expected in unusual if is_named(type(value), error)]
            name, value, expected = (named or unusual)[0]
            error.add_note(expected.explain(name, value))
        raise


def is_refused_value(error: Exception) -> bool:
    state = sqlstate_of(error)
    return state == CANNOT_CAST or any((type(cause).__name__, state) in REFUSALS for cause in causes(error))


def is_named(kind: type, error: Exception) -> bool:
    """Of two unusual arguments, the driver may know one."""
    return kind.__name__ in str(error).partition('\n')[0]
