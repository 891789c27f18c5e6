"""How far a transaction has come, and what the application's code may do in it.  Adapters ask before a statement."""

import re
import threading
from enum import Enum, auto
from typing import NoReturn

from idem._common.faults import CommitRefused, Misuse

COMMIT = re.compile(r'\s*(COMMIT|END)\b', re.IGNORECASE)
ENDED = 'a callback has ended the transaction, so this statement would run outside it'


class Phase(Enum):
    BEFORE_CALLBACK = auto()
    IN_CALLBACK = auto()
    AFTER_CALLBACK = auto()  # another may follow
    COMMITTING = auto()  # it stays so if COMMIT fails
    COMMITTED = auto()
    COMMITTED_EARLY = auto()  # by a callback


class Guard:
    def __init__(self) -> None:
        self.phase = Phase.BEFORE_CALLBACK
        self.misuse: Misuse | None = None  # it fails the transaction, even if the callback catches it
        self.hook_thread: int | None = None  # the one that is in the library's commit, with blocking I/O

    def in_commit_hook(self) -> bool:
        """Whether an ORM's commit has called the current code, as for on_commit."""
        return self.hook_thread == threading.get_ident()

    def admit(self, statement: object) -> None:
        """For the statements that an adapter can see.  Any other COMMIT is noticed when it has happened."""
        if self.phase is Phase.IN_CALLBACK and isinstance(statement, str) and COMMIT.match(statement):
            self.refuse(CommitRefused())

    def refuse(self, misuse: Misuse) -> NoReturn:
        self.misuse = self.misuse or misuse
        raise misuse
