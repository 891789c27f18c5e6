"""The values of the package's statements, as they go to any driver."""

from collections.abc import Callable

from psycopg.types.json import Jsonb

from idem._common.text import require_text


def parameters_of(values: dict[str, object], encode: Callable[[Jsonb, str], str]) -> dict[str, object]:
    """encode gets each document and its name, and returns JSON that the server accepts."""
    for name, value in values.items():
        if isinstance(value, str):
            require_text(value, name)
    return {name: encode(value, name) if isinstance(value, Jsonb) else value for name, value in values.items()}
