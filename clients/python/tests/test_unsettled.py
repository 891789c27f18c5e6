"""work after send has had a result, when respond or settle is broken or slow."""

from contextlib import closing
from datetime import timedelta
from unittest.mock import Mock, patch

import idem
import psycopg
import pytest
from calls import END_LEASES, RECORDS, STATES, schedule, sms, without_pauses, working
from psycopg_pool import ConnectionPool
from stacks import django
from support import empty_tables, sql, wait_until, watchdog_period  # noqa: F401

DAY = timedelta(days=1)
WRITE = "INSERT INTO effect VALUES (gen_random_uuid(), 'settle', '')"


def settle(db, *_):
    db.execute(WRITE)


def broken_settle(db, *_):
    db.execute(WRITE)
    raise KeyError('secret')


def errors_of_one_try(**options):
    errors = []
    schedule()
    with working(sms(Mock(), on_error=errors.append, **options)):
        wait_until(lambda: errors)
    return [type(error) for error in errors]


@without_pauses
@patch('idem._requests.work.LONGEST_BACKOFF', timedelta(0))
@pytest.mark.parametrize('broken', [{'settle': broken_settle}, {'respond': Mock(side_effect=KeyError('secret'))}])
def test_fix_within_the_window_heals_the_call(broken):
    send, errors = Mock(), []
    ((max_tries,),) = sql("SELECT idem.setting('max_tries')::integer")
    schedule()
    with working(sms(send, dedup_window=DAY, backoff=timedelta(0), on_error=errors.append, **broken)):
        wait_until(lambda: errors)
        assert sql(RECORDS) == [('IN_PROGRESS', True, 'respond or settle failed: KeyError')]
        wait_until(lambda: len(errors) > max_tries + 1)
    assert sql("SELECT max(value) > 0 FROM idem.metrics WHERE name = 'idem_calls_failing_seconds'") == [(True,)]

    with working(sms(send, dedup_window=DAY, settle=settle)):
        wait_until(lambda: sql(STATES) == [('COMPLETED', 1)])
    assert sql('SELECT count(*) FROM effect') == [(1,)]
    assert len({call.args[0].call_key for call in send.call_args_list}) == 1


def test_fault_of_the_deployment_defers_and_ends_work():
    schedule()
    with pytest.raises(psycopg.errors.UndefinedTable):
        sms(Mock(), dedup_window=DAY, settle=lambda db, *_: db.execute('TABLE missing')).work()
    assert sql(RECORDS) == [('IN_PROGRESS', True, 'respond or settle failed: UndefinedTable')]


def test_call_without_a_window_is_not_repeated():
    assert errors_of_one_try(settle=broken_settle) == [KeyError]
    assert sql(RECORDS) == [('IN_PROGRESS', True, None)]
    sql(END_LEASES)
    sms(Mock()).recover()
    assert sql(STATES) == [('UNKNOWN', 1)]


def test_recover_leaves_the_call_to_its_lease():
    schedule()
    with pytest.raises(ExceptionGroup):
        sms(Mock(), dedup_window=DAY, settle=broken_settle).recover()
    assert sql(RECORDS) == [('IN_PROGRESS', True, None)]


@patch('idem._requests.recovery.DEFER', "SELECT fail('42501')")
def test_failed_deferral_hides_no_error(caplog):
    assert errors_of_one_try(dedup_window=DAY, settle=broken_settle) == [KeyError]
    assert 'could not defer the call: 42501' in caplog.text


def test_result_that_has_committed_stays(caplog):
    def add_hook(*_):
        stack.transaction.on_commit(Mock(side_effect=KeyError))

    stack = django()
    with closing(stack.connection):
        assert errors_of_one_try(database=stack.database, dedup_window=DAY, settle=add_hook) == [KeyError]
    assert sql(RECORDS) == [('COMPLETED', True, None)]
    assert 'could not defer' not in caplog.text


def test_slow_settle_completes_on_a_full_pool(caplog):
    def slow_settle(db, *_):
        db.execute('SELECT pg_sleep(2)')
        settle(db)

    send = Mock()
    schedule()
    # The rest of the application holds the other connection.
    with (
        ConnectionPool(min_size=2, open=False) as pool,
        pool.connection(),
        watchdog_period(0.4),
        working(sms(send, database=idem.Database(pool.connection), settle=slow_settle)),
    ):
        wait_until(lambda: sql(STATES) == [('COMPLETED', 1)])
    assert (send.call_count, sql('SELECT count(*) FROM effect')) == (1, [(1,)])
    assert 'the database is silent' in caplog.text
