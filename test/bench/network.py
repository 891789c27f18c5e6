"""A server as it looks from another machine: through link.c."""

import os
import subprocess
from types import TracebackType

from figures import wait_for
from kafka import free_ports


class Link:
    """A port that leads to the server's, with round trips that take some milliseconds longer."""

    def __init__(self, server_port: str, milliseconds: int) -> None:
        self.port = str(free_ports(1)[0])
        program = os.path.join(os.path.dirname(os.path.abspath(__file__)), 'link')
        self.process = subprocess.Popen([program, self.port, server_port, str(milliseconds * 1000)],
                                        stdout=subprocess.PIPE, text=True)

    def __enter__(self) -> Link:
        ready = ['pg_isready', '-q', '-h', '127.0.0.1', '-p', self.port]
        wait_for('the link', lambda: subprocess.run(ready, check=False).returncode == 0)
        return self

    def __exit__(self, kind: type | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.process.kill()
        self.process.wait()

    def payloads(self) -> int:
        """How many the server has sent on the next connection that has carried any, once that has ended."""
        assert self.process.stdout
        return next(count for count in map(int, self.process.stdout) if count > 0)
