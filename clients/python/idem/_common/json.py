"""Python's values as JSON."""

import json
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal
from functools import partial
from uuid import UUID

from idem._common.redaction import safe_to_log
from idem._common.text import refuse_number, require_jsonb
from idem._common.warnings import warn_once

# Up to this power of ten, a decimal is written without an exponent.
PLAIN_EXPONENT = 100


def json_of(document: object, argument: str) -> str:
    """argument is the document's name in an error."""
    default = partial(as_string, argument=argument)
    try:
        return json.dumps(document, default=default)
    except TypeError:  # default is not asked about keys
        return json.dumps(with_string_keys(document, default), default=default)


def jsonb_of(document: object, argument: str) -> str:
    """For a parameter of a statement."""
    text = json_of(document, argument)
    require_jsonb(text, argument)
    return text


def with_string_keys(value: object, text_of: Callable[[object], str]) -> object:
    if isinstance(value, dict | frozendict):
        return {
            text_of(key) if isinstance(key, UUID | Decimal | date | time) else key: with_string_keys(member, text_of)
            for key, member in value.items()
        }
    return [with_string_keys(member, text_of) for member in value] if isinstance(value, list | tuple) else value


def as_string(value: object, argument: str) -> str:
    """A decimal is a string too, since most readers of JSON would make a float of a number."""
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Decimal):
        if not value.is_finite():
            refuse_number(argument)
        return format(value, 'f' if abs(value.adjusted()) <= PLAIN_EXPONENT else 'E')
    if isinstance(value, date | time):
        return value.isoformat()
    raise safe_to_log(
        TypeError(
            f'Object of type {type(value).__name__} is not JSON serializable: build {argument} from dicts, lists and '
            "plain values, with only the fields that may leave the service. Use a serializer's data, or convert the "
            "row to your response model and call its model_dump(mode='json'): nothing filters the fields afterwards"
        )
    )


def warn_if_encoded(document: object) -> None:
    if isinstance(document, str) and is_object(document):
        warn_once('a string that holds a JSON object was encoded again, as one JSON string: pass bytes, or the object')


def is_object(text: str) -> bool:
    try:
        return text.lstrip().startswith('{') and isinstance(json.loads(text), dict)
    except ValueError, RecursionError:
        return False
