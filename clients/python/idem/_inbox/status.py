"""What a consumer is doing.  Its loop notes when a trouble begins and ends, so that a reader never waits."""

import logging
import threading
import time
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal, get_args

from idem._common.runtime import BLOCKING

log = logging.getLogger('idem')

SLOW_SECONDS = 60

# The worst comes first.
State = Literal[
    'stopped', 'stalled', 'waiting_for_database', 'waiting_in_copy', 'waiting_for_kafka', 'retrying', 'working'
]


@dataclass(frozen=True)
class ConsumerStatus:
    """What a consumer is doing, as `idem.Inbox.status` returns it.

    A liveness probe should fail only for `stopped` and `stalled`, since a restart cures no other state.  If an effect
    or a batch may rightly take over a minute, let the probe look at `since` too.  Such a step is logged each minute.

    Attributes:
        state: The first of these that applies:

            - `stopped`: `consume` has not started, or has ended.
            - `stalled`: a transaction is still in your code after a minute, or the loop itself hangs.
            - `waiting_for_database`: the database is down, or has kept idem waiting for a minute.
            - `waiting_in_copy`: the database is a copy, such as a restored backup, so the consumer stays out of its
              Kafka group.  The log says what to do.
            - `waiting_for_kafka`: the consumer is starting, can't reach the brokers or can't log in, or one of its
              topics does not exist, in which case it still reads the others.  A client can take a minute to notice an
              outage.  Brokers that create topics on demand may create a misspelt one instead.
            - `retrying`: a partition waits for a message that has failed or is blocked, or for the held dead letters of
              a key, or a requeued dead letter is blocked.
            - `working`: all is well, also when there is nothing to do.
        since: When this state began, in UTC.
    """

    state: State
    """`stopped`, `stalled`, `waiting_for_database`, `waiting_in_copy`, `waiting_for_kafka`, `retrying` or `working`."""
    since: datetime
    """When this state began, in UTC."""


def from_now(state: State) -> ConsumerStatus:
    return ConsumerStatus(state, datetime.now(UTC))


def worst(statuses: Iterable[ConsumerStatus]) -> ConsumerStatus:
    return min(statuses, key=lambda status: (get_args(State).index(status.state), status.since))


class Health:
    """Of one call of consume."""

    def __init__(self, topics: Iterable[str]) -> None:
        self.topics = set(topics)
        self.working = from_now('working')
        self.troubles: dict[Hashable, ConsumerStatus] = {}  # by their source, such as a partition

    def status(self) -> ConsumerStatus:
        return worst([self.working, *self.troubles.copy().values()])

    def begin(self, source: Hashable, state: State) -> None:
        self.troubles.setdefault(source, from_now(state))

    def end(self, source: Hashable) -> None:
        if self.troubles.pop(source, None):
            self.working = from_now('working')

    def is_replaced_by(self, other: Health) -> bool:
        return self.status().state == 'stopped' and not self.topics.isdisjoint(other.topics)


class SlowWatch:
    """Reports a step for each minute that it takes.  The timer has a thread, since an effect may block asyncio."""

    def __init__(self, health: Health, subject: object, diagnose: Callable[[], State]) -> None:
        self.health = health
        self.subject = subject
        self.diagnose = diagnose
        self.lock = threading.Lock()
        self.is_open = True
        self.started = time.time()

    def __enter__(self) -> None:
        self.timer = BLOCKING.timers.start(SLOW_SECONDS, self.report)

    def __exit__(self, *_: object) -> None:
        with self.lock:
            self.is_open = False
            self.timer.cancel()
            self.health.end(self)

    def report(self) -> None:
        with self.lock:
            if not self.is_open:
                return
            self.timer = BLOCKING.timers.start(SLOW_SECONDS, self.report)
            state = self.diagnose()
            self.health.troubles[self] = ConsumerStatus(state, datetime.fromtimestamp(self.started, UTC))
        log.warning('%s: not done after %d seconds (%s)', self.subject, time.time() - self.started, state)
