"""Stands between the service and the server, so that a connection can fail at a chosen moment."""

import socket
import threading
from contextlib import suppress

COMMITTED = b'C\0\0\0\x0bCOMMIT\0'      # the server's CommandComplete
READY = b'Z\0\0\0\x05'                  # its ReadyForQuery, which ends a round trip


class Proxy:
    def __init__(self, server_port):
        self.server_port = server_port
        self.listener = socket.create_server(('127.0.0.1', 0))
        self.port = self.listener.getsockname()[1]
        self.pairs = {}         # by the port that the server sees
        self.on_commit = {}     # by that port: called before the next COMMIT's answer is passed on
        self.silenced = []
        self.round_trips = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection(('127.0.0.1', self.server_port))
            except OSError:
                client.close()
                continue
            port = server.getsockname()[1]
            self.pairs[port] = client, server
            for source, target in (client, server), (server, client):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self.forward, args=(port, source, target, source is server),
                                 daemon=True).start()

    def forward(self, port, source, target, from_server):
        is_set_up = False       # the round trips before a session's first transaction don't count
        previous = b''
        with suppress(OSError):
            while data := source.recv(65536):
                if from_server and COMMITTED in data and port in self.on_commit:
                    self.on_commit.pop(port)()
                is_set_up |= from_server and READY + b'T' in data
                self.round_trips += is_set_up and ends_round_trip(data, previous)
                previous = data
                target.sendall(data)
        self.cut(port)
        if source not in self.silenced:
            source.close()

    def cut(self, port):
        shut(*self.pairs.pop(port, ()))

    def cut_all(self):
        for port in list(self.pairs):
            self.cut(port)

    def silence(self, port):
        """The server's side is gone.  The client's stays open, and hears nothing."""
        client, server = self.pairs.pop(port)
        self.silenced.append(client)
        shut(server)


def ends_round_trip(data, previous):
    """pgjdbc sends BEGIN and an empty Sync without waiting in between.  Their answers may come in one piece or two."""
    answers_empty_sync = data == READY + b'T' and previous.endswith(data)
    return READY in data and not answers_empty_sync


def shut(*ends):
    for end in ends:
        with suppress(OSError):     # the other side was first
            end.shutdown(socket.SHUT_RDWR)
