"""Python's values as JSON."""

import json
from datetime import date, time
from decimal import Decimal
from uuid import UUID

from .report import warn_once


def json_of(document: object) -> str:
    return json.dumps(document, default=as_string)


def as_string(value: object) -> str:
    """A decimal is a string too, since most readers of JSON would make a float of a number."""
    if isinstance(value, UUID) or (isinstance(value, Decimal) and value.is_finite()):
        return str(value)
    if isinstance(value, date | time):
        return value.isoformat()
    raise TypeError(f'Object of type {type(value).__name__} is not JSON serializable')


def warn_if_encoded(document: object) -> None:
    if isinstance(document, str) and is_object(document):
        warn_once('a string that holds a JSON object was encoded again, as one JSON string: pass bytes, or the object')


def is_object(text: str) -> bool:
    try:
        return text.lstrip().startswith('{') and isinstance(json.loads(text), dict)
    except (ValueError, RecursionError):
        return False
