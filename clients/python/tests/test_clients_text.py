"""What a client's JSON can't do to a request."""

import idem
import pytest
from support import DATABASE, WRITE, empty_tables, nothing, sql  # noqa: F401

PROBLEM = b'{"type":"urn:idem:problem:x","code":"%s"}'
STORED = 'SELECT (SELECT count(*) FROM effect), (SELECT count(*) FROM idem.idempotency)'


def echo(status, body):
    def work(db, _):
        db.execute(WRITE)
        return idem.Response(status, body)

    return idem.once(DATABASE, 'order', 1, 'k', body, work, mode='raw')


@pytest.mark.parametrize('status', [200, 201, 207])
@pytest.mark.parametrize('code', [b'operation_in_progress', b'operation_uncertain', b'"no JSON'])
def test_success_that_echoes_a_problem_is_committed(status, code):
    response = echo(status, PROBLEM % code)
    assert sql(STORED) == [(1, 1)]
    assert (response.status, response.code) == (status, None)


def test_uncertain_outcome_is_still_rolled_back():
    response = echo(202, PROBLEM % b'operation_uncertain')
    assert sql(STORED) == [(0, 0)]
    assert response.code == 'operation_uncertain'


def test_body_with_too_many_values_is_a_bad_request():
    with pytest.raises(idem.BadRequest, match='request_malformed') as raised:
        idem.once(DATABASE, 'order', 1, 'k', b'[' + b'0,' * 2_100_000 + b'0]', nothing)
    cause = raised.value.__cause__
    assert cause.sqlstate == '54000'
    assert 'names and values' in cause.diag.message_primary
    assert sql(STORED) == [(0, 0)]
