"""A timedelta is an exact time, also where the session's clocks change within it."""

from datetime import timedelta
from unittest.mock import Mock

import idem
import pytest
from calls import END_LEASES, sms
from support import DATABASE, empty_tables, sql  # noqa: F401


def hours_until(column):
    ((hours,),) = sql(f'SELECT round(extract(epoch FROM {column} - now()) / 3600) FROM idem.idempotency')
    return hours


@pytest.mark.parametrize('days', [120, 240])  # on any date, one of them ends in the other season
def test_days_have_24_hours(days, monkeypatch):
    monkeypatch.setenv('PGTZ', 'Europe/Berlin')
    duration = timedelta(days=days)
    send = Mock(side_effect=[idem.NotSent(delay=duration), OSError, 'receipt'])
    call = sms(send, dedup_window=duration, backoff=duration, retention=duration)
    with DATABASE.connect() as db:
        call.schedule(db, 'p', 'k', delay=duration)
    for _ in range(3):
        assert hours_until('lease_expires_at') == 24 * days
        sql(END_LEASES)
        call.recover()
    assert hours_until('dedup_until') == hours_until('expires_at') == 24 * days
