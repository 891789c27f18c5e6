"""A message, as the inbox takes it from any Kafka client."""

from collections.abc import Callable, Mapping, Sequence
from operator import methodcaller
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from uuid import UUID

from idem._common.json import json_of

Part = bytes | str | None
Headers = Sequence[Part] | Sequence[tuple[str | bytes, Part]] | Mapping[str, Part] | None


class Fields(NamedTuple):
    topic: str
    partition: int
    offset: int
    event_id: bytes | None
    key: bytes | None
    value: bytes | None
    headers: list[bytes | None]     # name, value, name, value, ...


class Message(Fields):
    __slots__ = ()

    if TYPE_CHECKING:       # a loop of your own may give more than an effect usually reads
        def __new__(cls, topic: str, partition: int, offset: int, event_id: Part | int | UUID, key: Part | int | UUID,
                    value: bytes | None, headers: Headers) -> Self: ...

    @classmethod
    def from_confluent(cls, record: Any) -> 'Message':
        try:
            # With a name that is not UTF-8, the client returns a broken list; an indirect call always detects that.
            pairs = methodcaller('headers')(record) or []
        except (SystemError, UnicodeError):
            pairs = []              # no id, so it becomes a letter
        event_id, headers = id_and_headers(pairs)
        return cls(record.topic(), record.partition(), record.offset(), event_id, record.key(), record.value(), headers)

    def header(self, name: str) -> bytes | None:
        parts = flat(self.headers)
        return dict(zip(parts[::2], parts[1::2], strict=True)).get(name.encode())

    def __repr__(self) -> str:
        """Safe to log: it has no payload."""
        event_id = encoded(self.event_id) or b''
        return f'event {repr(event_id[:80])[1:]} from {self.topic}/{self.partition}/{self.offset}'


FindId = Callable[[Message], Part | int | UUID]


def id_and_headers(pairs: Any) -> tuple[bytes | None, list[bytes | None]]:
    return dict(pairs).get('ce_id'), [part for name, value in pairs for part in (name.encode(), value)]


def flat(headers: Any) -> list[bytes | None]:
    """Name, value, name, value, also from the pairs, the mapping or the None that Kafka's clients give."""
    parts = headers.items() if isinstance(headers, Mapping) else headers or ()
    return [encoded(one) for part in parts for one in (part if isinstance(part, tuple | list) else [part])]


def encoded(part: Any) -> bytes | None:
    """As bytes, also after a deserializer.  An integer or a UUID is its text, as in idem's functions."""
    if isinstance(part, str):
        return part.encode()
    if isinstance(part, int | UUID):
        return str(part).encode()
    try:
        return None if part is None else bytes(part)
    except (TypeError, ValueError):
        return json_of(part, 'the message').encode()
