"""Python's values as JSON."""

import json
from datetime import date, time
from decimal import Decimal
from uuid import UUID

from idem._common.redaction import safe_to_log
from idem._common.warnings import warn_once

# Up to this power of ten, a decimal is written without an exponent.
PLAIN_EXPONENT = 100


def json_of(document: object) -> str:
    try:
        return json.dumps(document, default=as_string)
    except TypeError:       # default is not asked about keys
        return json.dumps(with_string_keys(document), default=as_string)


def with_string_keys(value: object) -> object:
    if isinstance(value, dict):
        return {as_string(key) if isinstance(key, UUID | Decimal | date | time) else key: with_string_keys(member)
                for key, member in value.items()}
    return list(map(with_string_keys, value)) if isinstance(value, list | tuple) else value


def as_string(value: object) -> str:
    """A decimal is a string too, since most readers of JSON would make a float of a number."""
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Decimal) and value.is_finite():
        return format(value, 'f' if abs(value.adjusted()) <= PLAIN_EXPONENT else 'E')
    if isinstance(value, date | time):
        return value.isoformat()
    raise safe_to_log(TypeError(f'Object of type {type(value).__name__} is not JSON serializable'))


def warn_if_encoded(document: object) -> None:
    if isinstance(document, str) and is_object(document):
        warn_once('a string that holds a JSON object was encoded again, as one JSON string: pass bytes, or the object')


def is_object(text: str) -> bool:
    try:
        return text.lstrip().startswith('{') and isinstance(json.loads(text), dict)
    except (ValueError, RecursionError):
        return False
