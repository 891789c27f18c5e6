"""What the fault test's applications share: configuration, journals, threads and HTTP."""

import json
import os
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

CONFIG = json.loads(sys.argv[1])
BANKS = ('remembering', 'forgetful')
JOURNAL = Path(f'{CONFIG["name"]}.journal')


def journal(*fields: object) -> None:
    """Appends a line of 256 bytes.  It never spans two pages, so a kill can't tear it."""
    with JOURNAL.open('ab', buffering=0) as file:
        file.write(json.dumps(fields).encode().ljust(255) + b'\n')


def die(*_: object) -> None:
    """An unexpected exception in any thread ends the process, which fails the test."""
    traceback.print_exc()
    os._exit(1)


def spawn(target: Callable[..., None], *arguments: object) -> None:
    threading.excepthook = die
    threading.Thread(target=target, args=arguments).start()


def post(server: str, request: object, seconds: float) -> Any:
    """Returns the answer, or None if there was none."""
    with suppress(OSError, HTTPException), closing(HTTPConnection('127.0.0.1', CONFIG[server], seconds)) as http:
        http.request('POST', '/', json.dumps(request))
        return json.loads(http.getresponse().read() or 'null')
    return None


def serve(handle: Callable[..., object]) -> None:
    class Handler(BaseHTTPRequestHandler):
        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def do_POST(self) -> None:
            if request := self.rfile.read(int(self.headers['Content-Length'])):
                answer = json.dumps(handle(**json.loads(request))).encode()
                self.wfile.write(b'HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s' % (len(answer), answer))

    class Server(ThreadingHTTPServer):
        request_queue_size = 64
        handle_error = die

    Server(('127.0.0.1', CONFIG['port']), Handler).serve_forever()
