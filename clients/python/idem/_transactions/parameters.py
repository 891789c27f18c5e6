"""The values of the package's statements, as they go to any driver."""

from collections.abc import Callable, Iterable
from datetime import timedelta

from psycopg.types.json import Jsonb

from idem._common.redaction import safe_to_log
from idem._common.text import require_text


def parameters_of(values: dict[str, object], encode: Callable[[Jsonb, str], str]) -> dict[str, object]:
    """encode gets each document and its name, and returns JSON that the server accepts."""
    for name, value in values.items():
        if isinstance(value, str):
            require_text(value, name)
    return {name: encode(value, name) if isinstance(value, Jsonb) else value for name, value in values.items()}


def interval_of(name: str, duration: timedelta | None) -> str | None:
    """An interval's text, in which a day has 24 hours."""
    if not isinstance(duration, timedelta | None):
        raise safe_to_log(TypeError(f'{name} must be a timedelta, not {type(duration).__name__}'))
    return None if duration is None else f'{duration.total_seconds():f} seconds'


def array_of(values: Iterable[bytes | str | None]) -> str:
    """An array's literal, since psycopg's adaptation of lists would add a fifth to a message's CPU time."""
    return '{' + ','.join(map(element_of, values)) + '}'


def element_of(value: bytes | str | None) -> str:
    if value is None:
        return 'NULL'
    if isinstance(value, bytes):
        return rf'"\\x{value.hex()}"'
    return '"' + value.replace('\\', r'\\').replace('"', r'\"') + '"'
