"""TCP proxies on loopback, so that a part can be cut off from the others."""

import asyncio
import os
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress

HOST = '127.0.0.1'
# Below the ephemeral range, so that a port stays free while its server is down.
PORTS = iter(range(3000 + os.getpid() % 100 * 70, 20000))


def free_port() -> int:
    for port in PORTS:
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise OSError('no free port')


class Network:
    def __init__(self) -> None:
        self.isolated: set[str] = set()
        self.loop = asyncio.new_event_loop()
        self.changed = asyncio.Condition()
        self.connections: dict[asyncio.Task[None], tuple[str, ...]] = {}   # with their ends
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def link(self, target: int, *ends: str) -> int:
        """Returns a port that leads to target, unless one of the ends is cut off."""
        def is_up() -> bool:
            return self.isolated.isdisjoint(ends)

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while (data := await reader.read(1 << 18)) and is_up():
                    writer.write(data)
                    await writer.drain()
            async with self.changed:
                await self.changed.wait_for(is_up)
            writer.close()

        async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far_reader, far_writer = await asyncio.open_connection(HOST, target)
            with closing(far_writer):
                await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.connections[asyncio.current_task()] = ends
            with suppress(OSError):
                try:
                    await forward(reader, writer)
                except asyncio.CancelledError:      # by silence()
                    while await reader.read(1 << 18):
                        pass
            writer.close()
            del self.connections[asyncio.current_task()]

        port = free_port()
        asyncio.run_coroutine_threadsafe(asyncio.start_server(accept, HOST, port), self.loop).result()
        return port

    @contextmanager
    def cut(self, name: str) -> Iterator[None]:
        """Data vanishes silently.  Connections that lost some are closed when the cut ends."""
        async def heal() -> None:
            async with self.changed:
                self.isolated.remove(name)
                self.changed.notify_all()

        self.isolated.add(name)
        yield
        asyncio.run_coroutine_threadsafe(heal(), self.loop).result()

    def silence(self, *ends: str) -> Future[float]:
        """Open connections between these ends lose their server for good, and their client is not told.

        New connections work.  The result is the seconds that the client takes to close all the silent ones.
        """
        async def until_closed() -> float:
            begun = self.loop.time()
            silent = [task for task, its_ends in self.connections.items() if its_ends == ends]
            for task in silent:
                task.cancel()
            await asyncio.gather(*silent, return_exceptions=True)
            return self.loop.time() - begun

        return asyncio.run_coroutine_threadsafe(until_closed(), self.loop)
