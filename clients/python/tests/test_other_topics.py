"""A consumer logs a requeued letter that nobody takes, if it is of a topic that it does not read."""

from unittest.mock import patch

import idem
import pytest
from idem._inbox.backlogs import OwnLetters
from test_batches import effect
from test_consume import LETTERS, consume, effects, empty_tables, requeue  # noqa: F401
from test_package import DATABASE, sql

WARNING = 'c: a requeued letter has waited for a minute, and this consumer does not read its topic unread'


def consume_checking_at(seconds, before_check=lambda: None):
    """Consumes the topic t, with a check for letters at each of these times."""
    times = list(seconds)
    take = OwnLetters.take

    async def take_at_next_time(letters, transaction):
        if letters.is_idle and times:
            before_check()
            clock.monotonic.return_value = times.pop(0)
        return await take(letters, transaction)

    with (patch('idem._inbox.backlogs.time') as clock, patch.object(OwnLetters, 'take', take_at_next_time),
          patch('idem._inbox.consumer.REQUEUED_SECONDS', 0.01)):
        clock.monotonic.return_value = 0
        consume(idem.Inbox('c', DATABASE, {'paid': effect}), [], until=lambda: not times)


@pytest.mark.parametrize(('seconds', 'warnings'), [([20, 40, 79, 79], 0), ([20, 40, 60, 80, 100, 200, 200], 1)])
def test_it_is_logged_once_after_a_minute_and_stays_requeued(caplog, seconds, warnings):
    requeue(('t', 'paid'), ('t', 'other type'), ('unread', 'paid'))
    consume_checking_at(seconds)
    assert caplog.text.count(WARNING) == warnings
    assert (effects(), sql(LETTERS)) == (['t paid'], [('applied',), ('requeued',), ('requeued',)])
    assert sql('SELECT FROM idem.inbox_attempt') == []


def test_nothing_is_logged_while_another_consumer_works_through_them(caplog):
    requeue(*[('unread', 'paid')] * 5)
    taken = []
    consume_checking_at([60, 120, 180, 240], lambda: taken.extend(sql("SELECT kafka_offset FROM inbox_take('c')")))
    assert taken == [(0,), (1,), (2,), (3,)]
    assert WARNING not in caplog.text
