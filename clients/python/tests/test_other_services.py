"""An effect or a settle that can't reach another service is tried again, whichever library it uses."""

import asyncio
import errno
import http.client
import os
import smtplib
import socket
import ssl
import urllib.request
from unittest.mock import Mock, patch

import httpx
import httpx2
import idem
import pytest
import requests
import urllib3
from calls import STATES, schedule, sms, working
from support import DATABASE, MESSAGE, empty_tables, nothing, sql, wait_until  # noqa: F401

HOST = '127.0.0.1'


@pytest.fixture
def closed_port(monkeypatch):
    monkeypatch.setenv('no_proxy', '*')
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield reserved.getsockname()[1]


def with_two_addresses(port):
    addresses = socket.getaddrinfo(HOST, port, type=socket.SOCK_STREAM)
    other = [(*address[:4], ('127.0.0.2', port)) for address in addresses]
    with socket.socket() as reserved, patch('socket.getaddrinfo', return_value=addresses + other):
        reserved.bind(('127.0.0.2', port))
        asyncio.run(asyncio.open_connection('service.test', port))


CLIENTS = {
    'requests': lambda port: requests.get(f'http://{HOST}:{port}', timeout=60),
    'urllib': lambda port: urllib.request.urlopen(f'http://{HOST}:{port}'),
    'urllib3': lambda port: urllib3.PoolManager(retries=0).request('GET', f'http://{HOST}:{port}'),
    'httpx': lambda port: httpx.get(f'http://{HOST}:{port}', verify=False),
    'httpx2': lambda port: httpx2.get(f'http://{HOST}:{port}', verify=False),
    'socket': lambda port: socket.create_connection((HOST, port)),
    'asyncio': with_two_addresses,
}


def attempts_after(error):
    with patch('time.sleep'):
        idem.Inbox('c', DATABASE.connect, Mock(side_effect=error)).handle(MESSAGE)
    return sql('SELECT attempts FROM idem.dead_letter')


@pytest.mark.parametrize('client', CLIENTS)
def test_refused_connection_gets_20_attempts(client, closed_port):
    with pytest.raises(Exception, match='refused|Connect call failed') as raised:
        CLIENTS[client](closed_port)
    assert attempts_after(raised.value) == [(20,)]


@pytest.mark.parametrize(
    'error',
    [
        ConnectionError('without a number'),
        OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH)),
        socket.gaierror(socket.EAI_AGAIN, 'Temporary failure in name resolution'),
        ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, 'certificate has expired'),
        http.client.IncompleteRead(b''),
        smtplib.SMTPServerDisconnected('Connection unexpectedly closed'),
        httpx2.ReadTimeout('timed out'),
        requests.ReadTimeout(),
        requests.JSONDecodeError('Expecting value', '<html>', 0),
    ],
    ids=lambda error: type(error).__name__,
)
def test_other_failure_of_the_network_gets_20_attempts(error):
    assert attempts_after(error) == [(20,)]


def test_missing_unix_socket_gets_20_attempts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as client, pytest.raises(FileNotFoundError) as raised:
        client.connect('absent')
    assert attempts_after(raised.value) == [(20,)]


def test_missing_file_stops_the_consumer(tmp_path):
    with pytest.raises(FileNotFoundError):
        idem.Inbox('c', DATABASE, lambda *_: (tmp_path / 'absent').read_text()).handle(MESSAGE)
    assert sql('SELECT FROM idem.dead_letter UNION ALL SELECT FROM idem.inbox_attempt') == []


def test_work_keeps_the_answer_and_goes_on():
    send, settle = Mock(return_value='sent'), Mock(side_effect=[requests.ConnectionError(), None, None])
    schedule(2)
    with working(sms(send, settle=settle)) as worker:
        wait_until(lambda: worker.done() or sql(STATES) == [('COMPLETED', 2)])
    assert (sql(STATES), send.call_count) == ([('COMPLETED', 2)], 2)


def test_request_raises_the_error_itself():
    with pytest.raises(requests.ConnectionError):
        idem.once(DATABASE, 'order', 1, 'k', None, Mock(side_effect=requests.ConnectionError()))
    assert idem.once(DATABASE, 'order', 1, 'k', None, nothing).status == 201
