"""also_accept, with which a retry is recognized while the secret of a keyed hash is rotated as docs/hashing.md says."""

import asyncio
from datetime import timedelta
from itertools import pairwise, permutations
from unittest.mock import Mock

import idem
import psycopg
import pytest
from listings import run_listing
from stacks import STACKS, django
from support import ASYNC_DATABASE, CREATED, DATABASE, async_nothing, nothing, payment, sql

CARD = '{"number": "4111111111111111"}'
# The secret with which a program claims, and those that it also accepts.
STEPS = [('old', []), ('old', ['new']), ('new', ['old']), ('new', [])]


@pytest.fixture(scope='module', autouse=True)
def secrets():
    sql("SELECT idem.hash_key_add('old'), idem.hash_key_add('new')")


@pytest.fixture(autouse=True)
def empty_tables():
    sql('SELECT idem.test_reset(); DELETE FROM effect')


def hashes(secret, others, body=CARD):
    with psycopg.connect() as db:
        own, *accepted = (
            db.execute("SELECT idem_request_hmac(%s, 'POST', '/cards', %s)", [name, body]).fetchone()[0]
            for name in [secret, *others]
        )
    return {'request_hash': own, 'also_accept': accepted}


def write(db, resource_id):
    db.execute("INSERT INTO effect VALUES (%s, 'work', 'card')", [resource_id])
    return idem.Response.json(201, {'card': resource_id})


def add_card(key, step, body=CARD):
    return idem.once(DATABASE, 'card', 'p', key, None, write, **hashes(*step, body))


@pytest.mark.parametrize(('first', 'retry'), [order for pair in pairwise(STEPS) for order in permutations(pair)])
def test_retry_across_a_step_is_replayed(first, retry):
    response = add_card('k', first)
    assert add_card('k', retry)[:2] == (201, response.body)
    other = add_card('k', retry, '{"number": "5555555555554444"}')
    assert (other.status, other.code) == (409, 'idempotency_key_reused')
    assert sql('SELECT count(*) FROM effect') == [(1,)]


def test_retry_without_the_option_is_refused():
    add_card('k', STEPS[0])
    retry = add_card('k', STEPS[-1])
    assert (retry.status, retry.code) == (409, 'idempotency_key_reused')
    assert sql('SELECT count(*) FROM effect') == [(1,)]


def test_listing_of_the_manual():
    sql("SELECT idem.hash_key_add('2026-11'), idem.hash_key_add('2027-01')")
    before = add_card('k', ('2026-11', []))
    retry = run_listing('docs/hashing.md', 'Keyed hashes').add_card(DATABASE, 'p', 'k', CARD.encode(), write)
    assert retry[:2] == (201, before.body)
    assert sql('SELECT count(*) FROM effect') == [(1,)]


def test_body_in_place_of_an_own_hash():
    response = add_card('k', STEPS[0])
    earlier = hashes('old', [])['request_hash']
    retry = idem.once(DATABASE, 'card', 'p', 'k', CARD.encode(), write, also_accept=(memoryview(earlier),))
    assert retry[:2] == (201, response.body)
    assert sql('SELECT count(*) FROM effect') == [(1,)]


@pytest.mark.parametrize(('first', 'retry'), list(permutations(STEPS[1:3])))
def test_resumed_call_keeps_its_call_key(first, retry):
    send = Mock(side_effect=[None, 'yes'])
    call = payment(
        send=send,
        prepare=lambda db, attempt: write(db, attempt.resource_id),
        dedup_window=timedelta(days=1),
        backoff=timedelta(0),
    )
    assert [call.run('p', 'k', None, **hashes(*step)).status for step in (first, retry)] == [503, 201]
    before, after = (one.args[0].call_key for one in send.call_args_list)
    assert before == after
    assert sql('SELECT count(*) FROM effect') == [(1,)]


@pytest.mark.parametrize('name', STACKS)
def test_each_driver_and_orm(name, request):
    def retries(api, database, callback):
        return [
            api.once(database, 'card', 'p', 'k', None, callback, **rotated),
            payment(api.Call, database, callback).run('p', 'paid', None, **rotated),
        ]

    async def async_retries():
        async with stack.request() as database:
            responses = [await retry for retry in retries(idem.aio, database, async_nothing)]
        await stack.close()
        return responses

    original, rotated = hashes('old', []), hashes('new', ['new', 'old'])
    idem.once(DATABASE, 'card', 'p', 'k', None, nothing, **original)
    payment().run('p', 'paid', None, **original)
    stack = django() if name == 'django' else STACKS[name]()
    if name == 'django':
        request.addfinalizer(stack.connection.close)  # its pool is small
    if stack.api is idem.aio:
        responses = asyncio.run(async_retries())
    else:
        with stack.request() as database:
            responses = retries(idem, database, nothing)
    for response in responses:
        assert (response.status, dict(response.headers).get('idempotent-replayed')) == (CREATED.status, 'true')


@pytest.mark.parametrize(
    'wrong',
    [bytes(32), b'', bytes(32).hex(), [bytes(32).hex()], [None], iter([bytes(32)])],
    ids=['one hash', 'no bytes', 'text', 'list of text', 'list of None', 'iterator'],
)
def test_anything_but_a_list_of_bytes_is_refused(wrong):
    with pytest.raises(TypeError, match='also_accept is a list of hashes'):
        idem.once(DATABASE, 'card', 'p', 'k', b'{}', write, also_accept=wrong)
    with pytest.raises(TypeError, match='also_accept is a list of hashes'):
        asyncio.run(payment(idem.aio.Call, ASYNC_DATABASE, async_nothing).run('p', 'k', b'{}', also_accept=wrong))
    assert sql('SELECT count(*) FROM idem.idempotency') == [(0,)]


@pytest.mark.parametrize('length', [15, 65])
def test_wrong_length_is_no_bad_request(length):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=f'also_accept has {length} bytes'):
        idem.once(DATABASE, 'card', 'p', 'k', b'{}', write, also_accept=[bytes(32), bytes(length)])
    assert sql('SELECT count(*) FROM idem.idempotency') == [(0,)]
