"""Stands between a test and the server that PG* name, and can go silent as a lost network does."""

import socket
import threading
from contextlib import suppress

import psycopg


class SilentProxy:
    def __init__(self):
        with psycopg.connect() as db:
            self.server_host, self.server_port = db.info.host, db.info.port
        self.listener = socket.create_server(('127.0.0.1', 0))
        self.environment = {'PGHOST': '127.0.0.1', 'PGPORT': str(self.listener.getsockname()[1])}
        self.pairs = []
        self.silenced = []
        self.muted = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            server = self.connect()
            self.pairs.append((client, server))
            for ends in (client, server), (server, client):
                threading.Thread(target=self.forward, args=ends, daemon=True).start()

    def connect(self):
        if not self.server_host.startswith('/'):
            return socket.create_connection((self.server_host, self.server_port))
        server = socket.socket(socket.AF_UNIX)
        server.connect(f'{self.server_host}/.s.PGSQL.{self.server_port}')
        return server

    def forward(self, source, target):
        with suppress(OSError):
            while data := source.recv(65536):
                if target not in self.muted:
                    target.sendall(data)
        if target not in self.silenced:
            shut(target)

    def silence(self):
        """The server's side of each connection is gone.  The client's stays open, and hears nothing."""
        pairs, self.pairs = self.pairs, []  # a connection that is made meanwhile is spared
        for client, server in pairs:
            self.silenced.append(client)
            shut(server)

    def drop_answers(self):
        """The server's side stays open too, but its answers no longer arrive."""
        self.muted += [client for client, _ in self.pairs]


def shut(end):
    with suppress(OSError):  # the other side was first
        end.shutdown(socket.SHUT_RDWR)
