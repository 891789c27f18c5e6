"""A timedelta is an exact time, also where the session's clocks change within it.  A delay may be a datetime."""

from datetime import UTC, datetime, timedelta, timezone
from unittest.mock import Mock

import idem
import pytest
from calls import END_LEASES, STATES, sms
from support import DATABASE, empty_tables, nothing, sql  # noqa: F401


def hours_until(column):
    ((hours,),) = sql(f'SELECT round(extract(epoch FROM {column} - now()) / 3600) FROM idem.idempotency')
    return hours


def test_days_have_24_hours(monkeypatch):
    # On any date, the summer time of this zone begins in 30 days, and lasts for 150.
    today = datetime.now(UTC).timetuple().tm_yday
    monkeypatch.setenv('PGTZ', f'STD-1DST,{(today + 30) % 365},{(today + 180) % 365}')
    days = 60
    duration = timedelta(days=days)
    assert sql("SELECT extract(epoch FROM now() + '60 days' - now()) / 3600") == [(24 * days - 1,)]
    send = Mock(side_effect=[idem.NotSent(delay=duration), OSError, 'receipt'])
    call = sms(send, dedup_window=duration, backoff=duration, retention=duration)
    with DATABASE.connect() as db:
        call.schedule(db, 'p', 'k', delay=duration)
    for _ in range(3):
        assert hours_until('lease_expires_at') == 24 * days
        sql(END_LEASES)
        call.recover()
    assert hours_until('dedup_until') == hours_until('expires_at') == 24 * days


def test_delay_may_be_a_point_in_time():
    send, later = Mock(), datetime.now(timezone(timedelta(hours=5, minutes=30))) + timedelta(days=30)
    with DATABASE.connect() as db:
        sms(send).schedule(db, 'p', 'later', delay=later)
        sms(send).schedule(db, 'p', 'past', delay=datetime(2001, 2, 3, tzinfo=UTC))
    sms(send).recover()
    assert [call.args[0].key for call in send.call_args_list] == ['past']
    assert sql("SELECT lease_expires_at FROM idem.idempotency WHERE idempotency_key = 'later'") == [(later,)]


def test_point_in_time_needs_a_zone():
    with DATABASE.connect() as db, pytest.raises(ValueError, match='time zone'):
        sms(Mock()).schedule(db, 'p', 'k', delay=datetime(2001, 2, 3))
    assert sql(STATES) == []


def test_number_is_no_retention():
    with pytest.raises(TypeError, match='retention must be a timedelta'):
        idem.once(DATABASE, 'o', 'p', 'k', None, nothing, retention=30)
    assert sql(STATES) == []
