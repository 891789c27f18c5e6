"""The option path of once and run."""

import hashlib

import idem
import pytest
from support import empty_tables, sql  # noqa: F401

HASHES = 'SELECT request_hash FROM idem.idempotency'


@pytest.fixture(params=['once', 'call'])
def send(request, program):
    return getattr(program, request.param)


@pytest.mark.parametrize('body', [None, b'{"reason": "late"}'])
def test_key_that_is_reused_for_another_path_is_refused(send, body):
    paths = ['/orders/7/cancel', '/orders/7/cancel', '/orders/8/cancel', '/orders/7/cancel?refund=0']
    first, retry, *others = [send(request=body, path=path) for path in paths]
    assert (first.status, retry.status, retry.headers[-1]) == (201, 201, ['idempotent-replayed', 'true'])
    assert [response.code for response in others] == ['idempotency_key_reused'] * 2


def test_hash_is_that_of_a_post(send):
    send(request=b'{"a": 1}', path='/orders/7')
    assert sql(HASHES) == sql("""SELECT idem_request_hash('POST', '/orders/7', '{"a":1}'::bytea)""")


def test_without_it_only_the_body_is_hashed_and_also_accept_bridges_the_change(send):
    send(request=b'{"a": 1}')
    ((old_hash,),) = sql(HASHES)
    assert old_hash == hashlib.sha256(b'{"a":1}').digest()
    assert send(request=b'{"a": 1}', path='/orders/7', also_accept=[old_hash]).status == 201


def test_what_is_refused(send):
    for path in '/orders/\0', '/orders/\udc80':
        with pytest.raises(idem.BadRequest, match='request_malformed'):
            send(path=path)
    with pytest.raises(ValueError, match='either a path or a request_hash'):
        send(path='/orders/7', request_hash=bytes(32))
    with pytest.raises(TypeError, match='path must be a str'):
        send(path=b'/orders/7')
    assert sql(HASHES) == []
