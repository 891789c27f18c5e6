"""What reaches no table: cookies, a 429 of respond, and values for which the server would log the document."""

import itertools
import json
import math
from decimal import Decimal
from functools import partial

import idem
import psycopg
import pytest
from idem._common.text import require_jsonb
from psycopg.types.json import set_json_dumps
from support import DATABASE, MESSAGE, empty_tables, payment, sql  # noqa: F401

NUMBERS = [math.nan, math.inf, -math.inf, Decimal('NaN')]
TEXTS = ['a\0b', '\\\0', 'a\ud83d', '\ude00b']
TYPE = ['content-type', 'text/plain']
COOKIES = [['Set-Cookie', 'session=secret'], ['Set-Cookie', 'guest=secret;\tPath=/']]


def refused(argument, action, *arguments, **options):
    """The error is the package's own, so the server has seen nothing."""
    with pytest.raises(ValueError, match=f'^{argument} has a') as raised:
        action(*arguments, **options)
    assert (type(raised.value), raised.value.__cause__) == (ValueError, None)
    assert 'secret' not in repr(raised.value)


@pytest.mark.parametrize('headers', [[*COOKIES, TYPE], {'Set-Cookie': [value for _, value in COOKIES]} | dict([TYPE])])
def test_only_the_first_response_has_the_cookies(program, headers):
    for send in program.once, program.call:
        first, retry = (send(returns=lambda *_: idem.Response(201, b'', headers)) for _ in range(2))
        assert (first.headers, retry.headers) == ([TYPE, *COOKIES], [TYPE, ['idempotent-replayed', 'true']])
    assert sql('SELECT response_headers FROM idem.idempotency') == [([TYPE],)] * 2


@pytest.mark.parametrize('cookie', ['a=secret\r\nX: y', 'a=secret\0', 'a=secret\x7f', 'a=secret\ud83d', None])
def test_cookie_is_checked_like_any_header(cookie):
    def respond(*_):
        return idem.Response(201, b'', [('Set-Cookie', cookie)])

    refused('Set-Cookie', idem.once, DATABASE, 'o', 1, 'a', None, respond)
    refused('Set-Cookie', payment(respond=respond).run, 1, 'b', None)
    assert sql('SELECT idempotency_key, state FROM idem.idempotency') == [('b', 'IN_PROGRESS')]


def test_429_of_respond_is_refused():
    with pytest.raises(ValueError, match='429 would be replayed'):
        payment(respond=lambda *_: idem.Response(429, b'')).run(1, 'k', None)
    assert sql('SELECT state, response_status FROM idem.idempotency') == [('IN_PROGRESS', None)]


def test_payload_and_context(program):
    for value in NUMBERS + TEXTS:
        document = {'iban': 'secret', 'value': [value]}
        refused('payload', program.emit, payload=document)
        refused('context', program.call, context=document)
    assert sql('TABLE idem.idempotency') == []


def test_texts_of_an_event_and_headers_of_a_response(program):
    for text in 'secret\0', 'secret\ud83d':
        refused('key', program.emit, key=text)
        refused('headers', program.emit, headers={'name': text})
        refused('headers', program.once, returns=lambda *_, text=text: idem.Response(201, b'', [('name', text)]))
        with DATABASE.transaction() as db:
            refused('topic', idem.emit, db, text, 'k', 'e', {})
            refused('event_type', idem.emit, db, 't', 'k', text, {})
            refused('context', payment().schedule, db, 1, 'k', context={text: 1})
    assert sql('TABLE idem.idempotency') + sql('TABLE idem.outbox') == []


def test_response_may_have_a_nul_but_no_nan(program):
    for number in NUMBERS:
        refused('document', idem.Response.json, 201, {'iban': 'secret', 'value': number})
    assert json.loads(program.once(returns=lambda *_: idem.Response.json(201, TEXTS)).body) == TEXTS


def test_what_only_looks_like_them_is_stored():
    document = {'NaN': ['-Infinity', '\\u0000', '\\ud83d', '\N{GRINNING FACE}']}
    with DATABASE.transaction() as db:
        idem.emit(db, 't', '\N{GRINNING FACE}', 'e', document)
        idem.emit(db, 't', 'k', 'e', b'\0')
    assert sql('SELECT payload, payload_bytes FROM idem.outbox ORDER BY seq') == [(document, None), (None, b'\0')]


def test_dumps_of_the_application_is_checked_too():
    with psycopg.connect() as db:
        set_json_dumps(partial(json.dumps, ensure_ascii=False), db)
        for value in math.nan, *TEXTS:
            refused('payload', idem.emit, db, 't', 'k', 'e', ['secret', value])


def test_check_agrees_with_the_server():
    def is_accepted(check, error, text):
        try:
            check(text)
        except error:
            return False
        return True

    parts = [r'\\', r'\u0000', 'u0000', r'\ud83d', r'\uDBFF', r'\uDE00', r'\ud7ff', 'ud83d']
    with psycopg.connect(autocommit=True) as db:
        for chosen in itertools.product(parts, repeat=3):
            text = '"' + ''.join(chosen) + '"'
            by_server = is_accepted(lambda text: db.execute('SELECT %s::jsonb', [text]), psycopg.DataError, text)
            assert is_accepted(partial(require_jsonb, argument='text'), ValueError, text) == by_server, text


def test_effect_makes_a_dead_letter_at_once():
    idem.Inbox('c', DATABASE, lambda db, _: idem.emit(db, 't', 'k', 'e', math.nan)).handle(MESSAGE)
    assert sql('SELECT attempts FROM idem.dead_letter') == [(1,)]
