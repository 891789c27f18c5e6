"""Principals, keys and other ids."""

from uuid import UUID

Id = str | int | UUID


def text_of(value: Id | bytes | None) -> str | None:
    """An id as idem's functions read it."""
    if isinstance(value, bytes):
        return value.decode()
    return str(value) if isinstance(value, int | UUID) else value
