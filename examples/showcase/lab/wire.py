"""The line to Kafka.  It passes everything on, and can lose an acknowledgement.

What Kafka sends and gets is a length of 4 bytes and as many bytes.  A request
begins with its kind (2 bytes), a version (2) and a number (4), with which the
answer to it begins as well.
"""

import socket
import struct
import threading

PRODUCE = 0


class Wire:
    def __init__(self):
        self.listener = socket.create_server(('127.0.0.1', 0), backlog=64)
        self.port = self.listener.getsockname()[1]
        self.kafka_port = None
        self.loses = lambda records: False  # whether the acknowledgement of these bytes is lost

    def start(self, kafka_port):
        self.kafka_port = kafka_port
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            try:
                kafka = socket.create_connection(('127.0.0.1', self.kafka_port))
            except OSError:  # Kafka is down
                client.close()
                continue
            Line(self, client, kafka)


class Line:
    """One connection, with a thread for each direction."""

    def __init__(self, wire, client, kafka):
        self.wire, self.client, self.kafka = wire, client, kafka
        self.lost = set()  # numbers of the requests whose answers are lost
        for end in (client, kafka):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for source, target, look in [(client, kafka, self.request), (kafka, client, self.answer)]:
            threading.Thread(target=self.carry, args=(source, target, look), daemon=True).start()

    def request(self, message):
        kind, _, number = struct.unpack_from('>hhi', message)
        if kind == PRODUCE and self.wire.loses(message):
            self.lost.add(number)
        return True

    def answer(self, message):
        return struct.unpack_from('>i', message)[0] not in self.lost

    def carry(self, source, target, look):
        """Passes on what it reads, until one side hangs up or an answer is to be lost."""
        try:
            with source.makefile('rb') as stream:
                while size := stream.read(4):
                    message = stream.read(int.from_bytes(size, 'big'))
                    if not look(message):
                        break
                    target.sendall(size + message)
        except (OSError, struct.error):
            pass  # cut in the middle
        for end in (source, target):
            try:
                end.shutdown(socket.SHUT_RDWR)  # wakes the other thread, too
            except OSError:
                pass
            end.close()
