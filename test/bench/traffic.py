#!/usr/bin/env python3
"""The bytes that a server with the plain SQL install sends to idem-relay, and to the Python package's idle loops."""

import contextlib
import os
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time

import figures
from figures import Failed, psql, wait_for
from kafka import Kafka

FOLDER = os.environ['BENCH_FOLDER']
BUILD = os.path.join(FOLDER, 'stage', 'build')
DATABASE = 'postgres'
WARM_UP_SECONDS = 10
MONTH_SECONDS = 30 * 86400
ALLOWANCE_GB = 5
EMIT = "SELECT outbox_emit('ticks', 'key', 'ticked', jsonb_build_object('text', repeat('x', 108)))"

WORKER = '''
import datetime, idem, psycopg
idem.Call(idem.Database(psycopg.connect), 'sms', send=print, namespace='traffic',
          timeout=datetime.timedelta(seconds=5), dedup_window=datetime.timedelta(0)).work()
'''
CONSUMER = '''
import sys, idem, psycopg
idem.Inbox('traffic', psycopg.connect, {'ticked': print}).consume({'bootstrap.servers': sys.argv[1]}, ['empty'])
'''


class Forwarder(socketserver.BaseRequestHandler):
    def handle(self):
        with socket.socket(socket.AF_UNIX) as database, contextlib.suppress(ConnectionError):
            database.connect(os.path.join(FOLDER, '.s.PGSQL.' + os.environ.get('PGPORT', '5432')))
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            while True:
                sender = select.select([database, self.request], [], [])[0][0]
                data = sender.recv(65536)
                if not data:
                    return
                if sender is database:
                    self.server.sizes.append(len(data))
                    self.request.sendall(data)
                else:
                    database.sendall(data)


class Meter(socketserver.ThreadingTCPServer):
    """A port that leads to the database, and notes the size of all that comes back."""

    daemon_threads = True

    def __init__(self):
        super().__init__(('127.0.0.1', 0), Forwarder)
        self.sizes = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


def pass_time(seconds, statement):
    """Runs the statement, if there is one, at the start of each second."""
    start = time.monotonic()
    for second in range(1, seconds + 1):
        if statement:
            psql(DATABASE, statement)
        wait_for('the next second', lambda until=start + second: time.monotonic() >= until)


class Traffic(figures.Bench):
    def __init__(self, quick):
        super().__init__(quick)
        self.seconds = 15 if quick else 60
        self.meter = Meter()
        self.kafka = None

    def prepare(self):
        psql(DATABASE, '', '-f', os.path.join(BUILD, 'idem-plain.sql'))
        self.kafka = Kafka(FOLDER, os.environ['BENCH_KAFKA_JARS'])
        self.kafka.create_topic('ticks')
        self.kafka.create_topic('empty')

    def clean_up(self):
        if self.kafka:
            self.kafka.stop()

    @contextlib.contextmanager
    def running(self, *command):
        """Runs a program that reaches the database through the meter."""
        host, port = self.meter.server_address
        variables = {'PGHOST': host, 'PGPORT': str(port), 'PGDATABASE': DATABASE, 'PYTHONPATH': 'clients/python'}
        self.meter.sizes.clear()
        with subprocess.Popen(command, env=os.environ | variables) as program:
            try:
                wait_for('a connection', lambda: self.meter.sizes or program.poll() is not None)
                yield
                if program.poll() is not None:
                    raise Failed('the program has ended, so its figure does not count')
            finally:
                program.terminate()

    def running_relay(self):
        return self.running(os.path.join(BUILD, 'idem-relay'), '--brokers', self.kafka.brokers)

    def measure(self, name, each_second=None, limit_gb=None):
        pass_time(WARM_UP_SECONDS, each_second)
        self.meter.sizes.clear()
        start = time.monotonic()
        pass_time(self.seconds, each_second)
        gigabytes = sum(self.meter.sizes) / (time.monotonic() - start) * MONTH_SECONDS / 1e9
        if not gigabytes:
            raise Failed('the server has sent nothing')
        allowance = limit_gb or ALLOWANCE_GB
        self.figure(f'{name} (GB in 30 days), against an allowance', gigabytes, allowance, allowance / gigabytes,
                    1 if limit_gb else None)

    def idle(self):
        with self.running_relay():
            self.measure('an idle relay', limit_gb=1)

    def events(self):
        all_published = 'SELECT bool_and(published_at IS NOT NULL) FROM idem.outbox'
        with self.running_relay():
            self.measure('a relay at one event a second', EMIT, limit_gb=15)
            wait_for('the publication of all events', lambda: psql(DATABASE, all_published) == 't')

    def work(self):
        with self.running(sys.executable, '-c', WORKER):
            self.measure('an idle worker')

    def consume(self):
        with self.running(sys.executable, '-c', CONSUMER, self.kafka.brokers):
            self.measure('an idle consumer')


if __name__ == '__main__':
    sys.exit(figures.main(Traffic, ['idle', 'events', 'work', 'consume']))
