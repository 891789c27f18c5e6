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
    """The record's topic."""
    partition: int
    """The number of the record's partition."""
    offset: int
    """The record's offset in its partition."""
    event_id: bytes | None
    """The id by which duplicates are recognized, by default from the header `ce_id`."""
    key: bytes | None
    """The record's key, or None."""
    value: bytes | None
    """The payload, or None for a tombstone.  For JSON, use `json.loads(message.value)`."""
    headers: list[bytes | None]
    """Names and values in turn, in one flat list.  `header` finds one by name."""


class Message(Fields):
    """A Kafka record, as an `idem.Inbox` gives it to your handler.

    It is a named tuple, whose `repr` leaves out the payload and so is safe to log.  Build one yourself for a test, or
    for a poll loop of your own.  The id and the key may then also be strings, integers or UUIDs, and the headers a
    mapping, a list of pairs or None.

    Attributes:
        topic: The record's topic.
        partition: The number of its partition.
        offset: Its offset in that partition.
        event_id: The id by which duplicates are recognized: the header `ce_id`, or what the inbox's `event_id` function
            has found.  A message without one becomes a dead letter, which means that it is stored for an operator.
        key: The record's key as bytes, or None.
        value: The payload as bytes, or None for a tombstone.  For JSON, use `json.loads(message.value)`.
        headers: Names and values in turn, in one flat list.  `header` finds one by name.

    Example:
        ```python
        message = idem.Message('shop.orders', 0, 0, 'event-1', None, b'{"order": 7}', {'ce_type': 'order-placed'})
        assert message.header('ce_type') == b'order-placed'
        assert json.loads(message.value) == {'order': 7}
        ```
    """

    __slots__ = ()

    if TYPE_CHECKING:  # a loop of your own may give more than an effect usually reads

        def __new__(
            cls,
            topic: str,
            partition: int,
            offset: int,
            event_id: Part | int | UUID,
            key: Part | int | UUID,
            value: bytes | None,
            headers: Headers,
        ) -> Self: ...

    @classmethod
    def from_confluent(cls, record: Any) -> Message:
        """Converts a record of confluent-kafka, for `idem.Inbox.handle` in a poll loop of your own.

        Args:
            record: What `Consumer.poll` has returned, after you have checked that it is neither None nor an error.

        Returns:
            The message, with the header `ce_id` as its `event_id`.
        """
        try:
            # With a name that is not UTF-8, the client returns a broken list; an indirect call always detects that.
            pairs = methodcaller('headers')(record) or []
        except SystemError, UnicodeError:
            pairs = []  # no id, so it becomes a letter
        event_id, headers = id_and_headers(pairs)
        return cls(record.topic(), record.partition(), record.offset(), event_id, record.key(), record.value(), headers)

    def header(self, name: str) -> bytes | None:
        """Finds one of the record's headers.

        Args:
            name: The header's name, such as `'ce_type'`.  It is case-sensitive.

        Returns:
            The value as bytes, or None if there is no such header.  If the name occurs several times, the last counts.
        """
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
    if isinstance(headers, list) and set(map(type, headers)) <= {bytes}:  # as usual; each message needs a header
        return headers
    parts = headers.items() if isinstance(headers, Mapping) else headers or ()
    return [encoded(one) for part in parts for one in (part if isinstance(part, tuple | list) else [part])]


def encoded(part: Any) -> bytes | None:
    """As bytes, also after a deserializer.  An integer or a UUID is its text, as in idem's functions."""
    if part is None or type(part) is bytes:
        return part
    if isinstance(part, str):
        return part.encode()
    if isinstance(part, int | UUID):
        return str(part).encode()
    try:
        return bytes(part)
    except TypeError, ValueError:
        return json_of(part, 'the message').encode()
