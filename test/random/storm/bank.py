"""A bank whose journal survives a kill.  The forgetful one charges again for a key that it has seen."""

import json
import random
import threading
import uuid

from app import CONFIG, JOURNAL, journal, serve

DECLINED = ''
JOURNAL.touch()
references = {key: reference for key, _, reference in map(json.loads, JOURNAL.read_text().splitlines())}
lock = threading.Lock()


def handle(key: str, order: str, charge: bool) -> str | None:
    """A status query declines an unseen key for good, so that "not charged" is a definite answer."""
    with lock:
        if key not in references or (charge and references[key] and CONFIG['name'] == 'forgetful'):
            references[key] = uuid.uuid4().hex if charge and random.random() > 0.05 else DECLINED
            journal(key, order, references[key])
        return references[key] if random.random() > 0.03 else None


serve(handle)
