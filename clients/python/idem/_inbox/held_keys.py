"""The keys whose messages are being held, so that the log gets one line for each."""

import logging
from collections import OrderedDict
from collections.abc import Iterable

from idem._inbox.message import Message, encoded
from idem._inbox.statements import Outcome

log = logging.getLogger('idem')

REMEMBERED_KEYS = 10_000


class HeldKeys:
    def __init__(self) -> None:
        self.logged = OrderedDict[int, None]()  # by their hash, since a key may be large

    def note(self, done: Iterable[tuple[Message, Outcome]]) -> None:
        """For the delivered messages of one transaction, in which "dead" means held."""
        for message, outcome in done:
            key = hash((message.topic, encoded(message.key)))
            if outcome == 'applied':
                self.logged.pop(key, None)
            elif outcome == 'dead' and key not in self.logged:
                log.warning('%s: held behind a dead letter of its key; later ones of that key are not logged', message)
                self.logged[key] = None
                if len(self.logged) > REMEMBERED_KEYS:
                    self.logged.popitem(last=False)
