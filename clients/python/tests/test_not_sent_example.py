"""Runs the example in the docstring of NotSent, with its real client, against a gateway on loopback."""

import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import idem
import pytest
from calls import END_LEASES, RECORDS, sms
from docstrings import run_example
from support import sql

PATIENCE = 120  # seconds


@pytest.fixture(autouse=True)
def scheduled_sms(monkeypatch):
    monkeypatch.setenv('no_proxy', '*')
    sql("""SELECT idem.test_reset(); SELECT idem_schedule('p', 1, 'sms', '{"phone": "+15550100"}')""")


@pytest.fixture
def closed():
    """Its port is taken, but nothing listens there."""
    with socket.socket() as bound:
        bound.bind(('127.0.0.1', 0))
        yield bound


@pytest.fixture
def gateway():
    with socket.create_server(('127.0.0.1', 0)) as server:
        server.settimeout(PATIENCE)
        yield server


def url_of(bound):
    return f'http://127.0.0.1:{bound.getsockname()[1]}/'


def recover(url, seconds=PATIENCE):
    send = run_example(idem.NotSent, idem=idem, timedelta=timedelta, GATEWAY_URL=url).send
    sms(lambda attempt, _: send(attempt, seconds)).recover()


def recover_while(gateway, react):
    """The gateway takes one request, and then refuses connections, so that a retry would look like "not sent"."""

    def serve():
        with gateway, gateway.accept()[0] as connection:
            gateway.close()
            while connection.recv(1) not in (b'}', b''):  # the end of the JSON
                pass
            react(connection)

    with ThreadPoolExecutor() as threads:
        serving = threads.submit(serve)
        recover(url_of(gateway))
        serving.result()


def answer(status, location=''):
    response = f'HTTP/1.1 {status} X\r\nLocation: {location}\r\nContent-Length: 7\r\n\r\nreceipt'
    return lambda connection: connection.sendall(response.encode())


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0))


def test_sms_stays_due_after_a_refused_connection_and_goes_out_later(closed, gateway):
    recover(url_of(closed))
    assert sql(RECORDS) == [('IN_PROGRESS', False, 'not sent: ConnectError: connection refused')]
    sql(END_LEASES)
    recover_while(gateway, answer(200))
    assert sql('SELECT state FROM idem.idempotency') == [('COMPLETED',)]


@pytest.mark.parametrize('status', [401, 429])
def test_sms_stays_due_after_a_status_that_proves_it_unsent(gateway, status):
    recover_while(gateway, answer(status))
    assert sql(RECORDS) == [('IN_PROGRESS', False, 'not sent')]


@pytest.mark.parametrize('status', [500, 303])
def test_other_status_is_unknown(closed, gateway, status):
    """The redirect leads to the closed port, whose refusal would say nothing about the first request."""
    recover_while(gateway, answer(status, url_of(closed)))
    assert sql(RECORDS) == [('UNKNOWN', True, f'HTTPStatusError: HTTP {status}')]


def test_reset_is_unknown(gateway):
    recover_while(gateway, reset)
    assert sql(RECORDS) == [('UNKNOWN', True, 'ReadError')]


def test_read_timeout_is_unknown(gateway):
    """The system accepts the connection and the request, and nobody answers."""
    recover(url_of(gateway), seconds=1)
    assert sql(RECORDS) == [('UNKNOWN', True, 'ReadTimeout')]
