"""The process of the service under test, and requests to it."""

import http.client
import json
import os
import socket
import subprocess
from typing import NamedTuple

from waiting import Failure, wait_until

POOL_SIZE = 4
PASSWORD = 'conformance'


class Answer(NamedTuple):
    status: int     # 0: there was none
    headers: dict
    body: bytes


def free_port():
    with socket.create_server(('127.0.0.1', 0)) as listener:
        return listener.getsockname()[1]


class Service:
    def __init__(self, command, database_port, runner_port, log):
        self.command, self.log = command, log
        self.settings = {'PGHOST': '127.0.0.1', 'PGPORT': str(database_port), 'PGDATABASE': 'postgres',
                         'PGUSER': 'service', 'PGPASSWORD': PASSWORD, 'POOL_SIZE': str(POOL_SIZE),
                         'RUNNER_URL': f'http://127.0.0.1:{runner_port}'}
        self.process = self.port = None

    def start(self):
        """Unless it is running."""
        if self.process and self.process.poll() is None:
            return
        self.port = free_port()
        with open(self.log, 'a') as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env=os.environ | self.settings | {'PORT': str(self.port)})
        wait_until('the service listens', self.listens)

    def listens(self):
        if self.process.poll() is not None:
            raise SystemExit(f'the service ended at its start:\n{self.log.read_text()[-2000:]}')
        with socket.socket() as probe:
            return probe.connect_ex(('127.0.0.1', self.port)) == 0

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def post(self, path, request, seconds):
        connection = http.client.HTTPConnection('127.0.0.1', self.port, timeout=seconds)
        try:
            connection.request('POST', f'/{path}', json.dumps(request), {'Content-Type': 'application/json'})
            response = connection.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            return Answer(response.status, headers, response.read())
        except TimeoutError:
            raise Failure(f'no answer to /{path} within {seconds} seconds') from None
        except (OSError, http.client.HTTPException):
            return Answer(0, {}, b'')
        finally:
            connection.close()
