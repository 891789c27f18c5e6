"""The rules of ordered consumers: the open letters of a topic and key form a queue, and nothing overtakes it.

The model holds only what is committed.  A letter is failed, requeued or held while it is open, and then applied or
discarded.
"""

from dataclasses import dataclass

OPEN = ('failed', 'requeued', 'held')


@dataclass(frozen=True)
class Message:
    """A redelivery is an equal message.  An event that is resent has another offset."""
    topic: str
    key: str
    event: str
    offset: int


@dataclass
class Letter:
    message: Message
    state: str


class Queues:
    def __init__(self) -> None:
        self.letters: dict[str, Letter] = {}    # by event, in the order of arrival
        self.applied: set[str] = set()

    def having(self, *states: str) -> list[Letter]:
        return [letter for letter in self.letters.values() if letter.state in states]

    def queue(self, topic: str, key: str) -> list[Letter]:
        return [letter for letter in self.having(*OPEN) if (letter.message.topic, letter.message.key) == (topic, key)]

    def ready(self) -> list[Message]:
        """The letters that a consumer may take."""
        return [letter.message for letter in self.having('requeued', 'held')
                if letter is self.queue(letter.message.topic, letter.message.key)[0]]

    def is_discarded(self, message: Message) -> bool:
        return any(letter.message.event == message.event for letter in self.having('discarded'))

    def outcome(self, message: Message) -> str:
        """What inbox_apply_ordered answers."""
        if message.event in self.applied or self.is_discarded(message):
            return 'duplicate'
        queue = self.queue(message.topic, message.key)
        if not queue:
            return 'new'
        is_copy_of_failed = queue[0].message.event == message.event and queue[0].state != 'held'
        return 'new' if is_copy_of_failed else 'hold'

    def apply(self, message: Message) -> None:
        """A copy of a failed event settles its letter."""
        if letter := self.letters.get(message.event):
            letter.state = 'applied'
        self.applied.add(message.event)

    def needs_letter(self, message: Message) -> bool:
        """An event has one letter."""
        return message.event not in self.letters

    def append(self, message: Message, state: str) -> None:
        self.letters[message.event] = Letter(message, state)

    def fail(self, message: Message) -> None:
        if self.needs_letter(message):
            self.append(message, 'failed')
        elif self.letters[message.event].state in OPEN:
            self.letters[message.event].state = 'failed'
