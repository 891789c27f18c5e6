"""When a worker asks the provider about an UNKNOWN record again: the older it is, the less often."""

import math
import time
from typing import Any

SHARE_OF_AGE = 1 / 4
LONGEST_PAUSE_SECONDS = 3600.0


class Questions:
    def __init__(self) -> None:
        self.asked_at: dict[int, float] = {}  # by the number of the attempt

    def choose(self, records: list[Any]) -> list[Any]:
        """Those of all UNKNOWN records whose turn it is."""
        self.asked_at = {record.attempt: self.asked_at.get(record.attempt, -math.inf) for record in records}
        return [record for record in records if time.monotonic() >= self._next_time(record)]

    def note_asked(self, attempt_number: int) -> None:
        self.asked_at[attempt_number] = time.monotonic()

    def _next_time(self, record: Any) -> float:
        age_seconds: float = record.age_seconds
        return self.asked_at[record.attempt] + min(SHARE_OF_AGE * age_seconds, LONGEST_PAUSE_SECONDS)
