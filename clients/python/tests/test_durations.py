"""A timedelta is an exact time, also where the session's clocks change within it."""

from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import idem
from calls import END_LEASES, sms
from support import DATABASE, empty_tables, sql  # noqa: F401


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
