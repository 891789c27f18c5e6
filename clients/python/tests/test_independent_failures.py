"""The option independent_failures: which failures slow work down."""

from dataclasses import dataclass
from datetime import timedelta
from unittest.mock import Mock, patch

import idem
import pytest
from calls import HOUR, STATES, schedule, sms, working
from support import empty_tables, sql, wait_until  # noqa: F401

# A worker that slows down makes no further call.
endless_pause = patch('idem._requests.pace.FIRST_PAUSE_SECONDS', 10**6)
SLOWDOWN = 'slowing down until one does. If only some tenants or endpoints fail, see independent_failures'


@endless_pause
@pytest.mark.parametrize(('failure', 'window'), [(idem.NotSent, timedelta(0)), (OSError, timedelta(days=1))])
def test_failing_tenant_holds_up_no_other(failure, window, caplog):
    def send(attempt, _):
        tried.append((attempt.principal, int(attempt.key)))
        if attempt.principal == 'dead':
            raise failure
        return 'receipt'

    tried = []
    sql("""SELECT idem_schedule(CASE WHEN n IN (4, 5) THEN 'healthy' ELSE 'dead' END, n, 'sms')
           FROM generate_series(1, 10) AS n""")
    with working(sms(send, dedup_window=window, independent_failures=True)):
        wait_until(lambda: len(tried) == 10 or SLOWDOWN in caplog.text)
    assert sql(STATES) == [('COMPLETED', 2), ('IN_PROGRESS', 8)]
    assert [key for _, key in tried] == [1, 2, 3, 10, 9, 8, 7, 6, 5, 4]


@dataclass(frozen=True)
class OwnField(idem.Call):
    independent_failures: int = 3


@endless_pause
@pytest.mark.parametrize(
    ('options', 'state'),
    [
        ({'send': Mock(side_effect=idem.NotSent)}, 'IN_PROGRESS'),
        ({'send': Mock(side_effect=idem.NotSent), 'kind': OwnField}, 'IN_PROGRESS'),
        ({'send': Mock(side_effect=OSError), 'independent_failures': True}, 'UNKNOWN'),
        (
            {
                'send': Mock(),
                'settle': Mock(side_effect=KeyError),
                'dedup_window': timedelta(days=1),
                'independent_failures': True,
            },
            'IN_PROGRESS',
        ),
    ],
)
def test_other_failures_slow_it_down(options, state, caplog):
    schedule(5)
    with working(sms(**options)):
        wait_until(lambda: SLOWDOWN in caplog.text)
    assert sql('SELECT state FROM idem.idempotency WHERE unknown_reason IS NOT NULL') == [(state,)] * 3


@pytest.mark.parametrize(
    ('window', 'is_on', 'warnings'),
    [(HOUR / 2, True, 1), (HOUR / 2, False, 0), (HOUR, True, 0), (timedelta(0), True, 0)],
)
def test_short_window_is_logged_once(window, is_on, warnings, caplog):
    schedule(2)
    with working(sms(Mock(), timeout=HOUR / 10, dedup_window=window, independent_failures=is_on)):
        wait_until(lambda: sql(STATES) == [('COMPLETED', 2)])
    assert caplog.text.count('can make all due calls UNKNOWN') == warnings


def test_option_hides_no_method_of_a_subclass():
    own = type('Own', (idem.Call,), {'independent_failures': lambda _: 'own'})
    assert sms(Mock(), own).independent_failures() == 'own'
