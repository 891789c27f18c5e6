"""An HTTP client's response that send or ask returns."""

import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from unittest.mock import Mock

import httpx
import httpx2
import idem
import pytest
import requests
import urllib3
from calls import END_LEASES, RECORDS, STATES, schedule, sms
from support import empty_tables, sql  # noqa: F401

EXAMINERS = [{'settle': Mock()}, {'respond': lambda *_: idem.Response(200, b'')}]
FOLLOWING_CLIENTS = {
    'requests': requests.post,
    'httpx': lambda url: httpx.post(url, follow_redirects=True),
    'httpx2': lambda url: httpx2.post(url, follow_redirects=True),
    'urllib3': lambda url: urllib3.PoolManager().request('POST', url),
}


class Provider(BaseHTTPRequestHandler):
    """It answers a request for /NNN with that status, and redirects to /200."""

    def do_POST(self):
        self.send_response(int(self.path[1:]))
        self.send_header('Location', '/200')
        self.send_header('Content-Length', '0')
        self.end_headers()

    do_GET = do_POST


@pytest.fixture
def url(monkeypatch):
    monkeypatch.setenv('no_proxy', '127.0.0.1')
    with ThreadingHTTPServer(('127.0.0.1', 0), Provider) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f'http://127.0.0.1:{server.server_port}'
        server.shutdown()


def assert_no_answer(response, status, **options):
    schedule()
    call = sms(lambda *_: response, **options)
    call.recover()
    sql(END_LEASES)
    ask = Mock(return_value=response)
    call.reconcile(ask)
    assert (sql(RECORDS), ask.call_count) == ([('UNKNOWN', True, f'HTTP {status}')], 1)


def assert_result(response, **options):
    schedule()
    sms(lambda *_: response, **options).recover()
    assert sql(STATES) == [('COMPLETED', 1)]


@pytest.mark.parametrize('options', [{}, *EXAMINERS])
@pytest.mark.parametrize('status', [301, 307, 308, 401, 408, 429, 500, 503])
def test_these_are_never_an_answer(status, options):
    assert_no_answer(httpx.Response(status), status, **options)


@pytest.mark.parametrize('status', [302, 303, 400, 402, 403, 404, 405])
def test_refusal_is_no_answer_if_nothing_examines_it(status):
    assert_no_answer(httpx.Response(status), status)


@pytest.mark.parametrize('options', EXAMINERS)
def test_refusal_is_a_result_for_respond_or_settle(options):
    assert_result(httpx.Response(402), **options)


@pytest.mark.parametrize('client', FOLLOWING_CLIENTS)
def test_server_error_is_no_answer_with_any_client(url, client):
    assert_no_answer(FOLLOWING_CLIENTS[client](f'{url}/503'), 503)


def test_success_is_a_result(url):
    with urllib.request.urlopen(f'{url}/201', b'') as response:
        assert_result(response)


def test_value_of_the_program_is_a_result_whatever_its_status():
    assert_result(SimpleNamespace(status=500))


@pytest.mark.parametrize('client', FOLLOWING_CLIENTS)
@pytest.mark.parametrize(('status', 'options'), [(301, {}), (302, {}), (302, EXAMINERS[0]), (303, {})])
def test_page_after_a_redirect_is_no_answer(url, client, status, options):
    assert_no_answer(FOLLOWING_CLIENTS[client](f'{url}/{status}'), status, **options)


@pytest.mark.parametrize('client', FOLLOWING_CLIENTS)
@pytest.mark.parametrize(('status', 'options'), [(303, EXAMINERS[0]), (307, {})])
def test_success_after_another_redirect_is_a_result(url, client, status, options):
    assert_result(FOLLOWING_CLIENTS[client](f'{url}/{status}'), **options)
