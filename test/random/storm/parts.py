"""Processes and their faults.  A fault is a context manager: it lasts for the block."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import psutil
from network import Network
from pace import wait_until


def send(processes: list[psutil.Process], number: int) -> list[psutil.Process]:
    """Returns those that were still there."""
    reached = []
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)
            reached.append(process)
    return reached


def suspend(roots: list[psutil.Process]) -> list[psutil.Process]:
    """Stops processes, and then their descendants."""
    stopped = send(roots, signal.SIGSTOP)
    for root in list(stopped):
        with suppress(psutil.NoSuchProcess):
            stopped += send(root.children(recursive=True), signal.SIGSTOP)
    return stopped


class Part:
    def __init__(self, name: str, folder: Path, network: Network, command: list[str]) -> None:
        self.name, self.folder, self.network, self.command = name, folder, network, command
        self.start()

    def start(self) -> None:
        with open(self.folder / f'{self.name}.log', 'a') as log:
            self.process = psutil.Popen(self.command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                        start_new_session=True)

    def roots(self) -> list[psutil.Process]:
        return [self.process]

    def require_running(self) -> None:
        if self.process.poll() is not None:
            raise RuntimeError(f'{self.name} ended by itself: see {self.folder}/{self.name}.log')

    def stop(self) -> None:
        send(suspend(self.roots()), signal.SIGKILL)
        self.process.wait()

    def ask_to_end(self, number: int = signal.SIGTERM) -> None:
        self.require_running()
        self.process.send_signal(number)

    def exit_status(self) -> int:
        wait_until(f'{self.name} has ended', lambda: self.process.poll() is not None)
        return self.process.returncode

    @contextmanager
    def kill(self) -> Iterator[None]:
        self.require_running()
        self.stop()
        yield
        self.start()

    @contextmanager
    def freeze(self) -> Iterator[None]:
        self.require_running()
        stopped = suspend(self.roots())
        yield
        send(stopped, signal.SIGCONT)

    def cut(self) -> AbstractContextManager[None]:
        return self.network.cut(self.name)


class Node(Part):
    """Patroni and its PostgreSQL, which is not its child."""

    def postmaster(self) -> list[psutil.Process]:
        data = self.folder / self.name
        with suppress(FileNotFoundError, IndexError, psutil.Error):
            process = psutil.Process(abs(int((data / 'postmaster.pid').read_text().split()[0])))
            if process.cwd() == str(data):      # the file may be stale
                return [process]
        return []

    def roots(self) -> list[psutil.Process]:
        return [self.process, *self.postmaster()]

    @contextmanager
    def crash(self) -> Iterator[None]:
        """Kills the checkpointer, which takes the server through crash recovery."""
        def kill_checkpointer() -> list[psutil.Process]:
            return send([child for server in self.postmaster() for child in server.children()
                         if 'checkpointer' in ' '.join(child.cmdline())], signal.SIGKILL)

        wait_until('the server runs', kill_checkpointer, psutil.Error)
        yield

    @contextmanager
    def strand(self) -> Iterator[None]:
        """Cuts the node off and freezes Patroni, so that a primary outlives its role.  In the end it is restarted."""
        self.require_running()
        with self.cut():
            send([self.process], signal.SIGSTOP)
            yield
            self.stop()
        self.start()


class WorkerRelay:
    """The relay as a background worker.  It has the faults of a Part, which can take its place."""

    name = 'relay'

    def __init__(self, nodes: list[Node], network: Network) -> None:
        self.nodes, self.network = nodes, network

    def programs(self) -> list[psutil.Process]:
        return [child for node in self.nodes for server in node.postmaster()
                for child in server.children(recursive=True)
                if child.name() == 'idem-kafka' and child.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE)]

    def workers(self) -> list[psutil.Process]:
        return [parent for program in self.programs() if (parent := program.parent()) and parent.name() == 'postgres']

    @contextmanager
    def kill(self) -> Iterator[None]:
        wait_until('the Kafka program runs', lambda: send(self.programs(), signal.SIGKILL), psutil.Error)
        yield

    @contextmanager
    def crash(self) -> Iterator[None]:
        """Kills the worker, which takes its server through crash recovery."""
        wait_until('the relay runs', lambda: send(self.workers(), signal.SIGKILL), psutil.Error)
        yield

    @contextmanager
    def freeze(self) -> Iterator[None]:
        stopped = wait_until('the relay runs', lambda: suspend(self.workers()), psutil.Error)
        yield
        send(stopped, signal.SIGCONT)

    def cut(self) -> AbstractContextManager[None]:
        return self.network.cut(self.name)
