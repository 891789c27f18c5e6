"""An error of send that points to a mistake in the program stops the worker, so that it spares the backlog."""

import asyncio
import threading
from unittest.mock import Mock

import idem
import psycopg
import pytest
from calls import HOUR, RECORDS, STATES, schedule, sms, without_pauses, working
from programs import engine
from sqlalchemy import exc, text
from support import ASYNC_DATABASE, empty_tables, payment, sql, wait_until  # noqa: F401

UNTOUCHED = ('IN_PROGRESS', False, None)


def read_missing_table(*_):
    with engine().connect() as connection:
        connection.execute(text('TABLE adresses'))


MISTAKES = [
    (NameError, Mock(side_effect=NameError)),
    (ModuleNotFoundError, Mock(side_effect=ModuleNotFoundError)),
    (idem.Misuse, Mock(side_effect=idem.Misuse)),
    (psycopg.errors.UndefinedTable, lambda *_: sql('TABLE adresses')),
    (exc.ProgrammingError, read_missing_table),
]


def work_until_used_up(call, **options):
    """Raises what work raises."""
    with without_pauses, working(call, **options) as worker:
        wait_until(lambda: worker.done() or UNTOUCHED not in sql(RECORDS))


@pytest.mark.parametrize(('kind', 'send'), MISTAKES)
def test_work_ends_that_attempt_and_stops(kind, send):
    schedule(3)
    with pytest.raises(kind):
        work_until_used_up(sms(send))
    assert sorted(sql(RECORDS)) == [UNTOUCHED, UNTOUCHED, ('UNKNOWN', True, kind.__name__)]


@pytest.mark.parametrize(('kind', 'send'), MISTAKES)
def test_recover_does_the_same(kind, send):
    schedule(3)
    with pytest.raises(kind):
        sms(send).recover()
    assert sorted(sql(RECORDS)) == [UNTOUCHED, UNTOUCHED, ('UNKNOWN', True, kind.__name__)]


def test_recover_then_reports_the_errors_of_earlier_calls(caplog):
    errors = []
    call = sms(Mock(side_effect=['receipt', NameError]), settle=Mock(side_effect=KeyError), on_error=errors.append)
    schedule(2)
    with pytest.raises(NameError):
        call.recover()
    assert (list(map(type, errors)), 'sms: KeyError' in caplog.text) == ([NameError, KeyError], True)


def test_call_with_a_window_stays_due():
    schedule()
    with pytest.raises(NameError):
        sms(Mock(side_effect=NameError), dedup_window=24 * HOUR).recover()
    assert sql(RECORDS) == [('IN_PROGRESS', True, 'NameError')]


def test_call_in_flight_finishes():
    def send(*_):
        if both_started.wait(120) == 0:
            raise NameError
        wait_until(lambda: ('UNKNOWN', 1) in sql(STATES))
        return 'receipt'

    both_started = threading.Barrier(2)
    schedule(4)
    with pytest.raises(NameError):
        work_until_used_up(sms(send), concurrency=2)
    assert sql(STATES) == [('COMPLETED', 1), ('IN_PROGRESS', 2), ('UNKNOWN', 1)]


def test_in_a_task_group():
    async def misspelt():
        raise NameError

    async def send(*_):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(misspelt())

    schedule(3)
    with pytest.raises(ExceptionGroup):
        asyncio.run(asyncio.wait_for(sms(send, idem.aio.Call, ASYNC_DATABASE).work(), 120))
    assert sql(STATES) == [('IN_PROGRESS', 2), ('UNKNOWN', 1)]


@pytest.mark.parametrize('error', [TypeError, AttributeError, KeyError, OSError, psycopg.errors.DivisionByZero])
def test_error_that_data_can_cause_stops_nothing(error):
    schedule(2)
    sms(Mock(side_effect=error)).recover()
    assert sql(STATES) == [('UNKNOWN', 2)]


def test_request_answers_as_after_any_error_but_raises_a_misuse():
    assert payment(send=Mock(side_effect=NameError)).run(1, 'a', None).status == 202
    with pytest.raises(idem.Misuse):
        payment(send=Mock(side_effect=idem.Misuse)).run(1, 'b', None)
