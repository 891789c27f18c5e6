"""The storm's payments and checks on one server, through power cuts and full disks.  The script "storage" starts it.

Usage: storage.py FOLDER [BUILT]    with BUILT, which has idem-plain.sql and idem-relay, it tests the plain SQL install
"""

import os
import signal
import sys
from pathlib import Path

import check
import psycopg
from disk import Disk, run
from ending import drain, offset_warnings
from managed import ManagedStack
from network import HOST
from pace import pause, wait_until
from stack import Stack

CUTS = 5    # for each value of synchronous_commit
AS_POSTGRES = ('setpriv', '--reuid=postgres', '--regid=postgres', '--init-groups')
PROGRESS = 'SELECT count(*) FROM seat'


class OnImages(Stack):
    nodes = ('pg',)
    writers = (('off', 10), ('on', 10))

    def start_database(self) -> None:
        self.disks = {name: Disk(self.folder / name) for name in ('data', 'wal')}
        self.data = self.folder / 'data/pg'
        run(*AS_POSTGRES, 'initdb', '-D', self.data, '-X', self.folder / 'wal/pg', '--wal-segsize=1', '-A', 'trust',
            '-E', 'UTF8', '--data-checksums')
        settings = {'listen_addresses': HOST, 'port': self.ports['pg'], 'unix_socket_directories': '',
                    'max_wal_size': '64MB', 'wal_recycle': 'off',   # so that the WAL always needs new space
                    'wal_writer_delay': '10s', **self.server_settings()}
        self.server = self.add('pg', *AS_POSTGRES, 'postgres', '-D', str(self.data),
                               *(f'--{name}={value}' for name, value in settings.items()))
        self.wait_for_database()

    def wait_for_database(self) -> None:
        wait_until('the server is up', lambda: self.query('SELECT 1'), psycopg.OperationalError)

    def execute(self, *statements: str) -> None:
        with psycopg.connect(self.dsn, autocommit=True) as db:
            for statement in statements:
                db.execute(statement)

    def set(self, name: str, value: str) -> None:
        self.execute(f'ALTER SYSTEM SET {name} = {value}', 'SELECT pg_reload_conf()')

    def wait_for_progress(self) -> None:
        """Until 30 more payments have gone all the way to the consumer."""
        before = wait_until('there are seats', lambda: self.query(PROGRESS), psycopg.OperationalError)
        wait_until('there are more', lambda: self.query(PROGRESS) >= before + 30, psycopg.OperationalError)

    def cut_power(self) -> None:
        with self.server.kill():
            for disk in self.disks.values():
                disk.lose_power()
            (self.data / 'postmaster.pid').unlink(missing_ok=True)
        self.wait_for_database()

    def fill(self, disk: Disk) -> None:
        log = self.folder / 'pg.log'
        start = log.stat().st_size

        def has_no_space() -> bool:
            disk.fill()
            return b'No space left on device' in log.read_bytes()[start:]

        def is_back() -> bool:
            if self.server.process.poll() is not None:      # without room for WAL, it may give up
                self.server.start()
            return self.query('SELECT true')

        wait_until('the server has no space', has_no_space)
        pause(10)
        disk.filler.unlink()
        wait_until('the server is back', is_back, psycopg.OperationalError)

    def books(self) -> check.Books:
        return check.read(self.folder, self.dsn, self.bootstrap['direct'])


class ManagedOnImages(OnImages, ManagedStack):
    relays = ('relay',)


def cause_faults(stack: OnImages) -> None:
    for synchronous_commit in 'on', 'off':
        stack.set('synchronous_commit', synchronous_commit)
        for cut in range(CUTS):
            stack.wait_for_progress()
            if cut % 2:
                stack.execute('CHECKPOINT')
            stack.cut_power()
    for disk in stack.disks.values():
        stack.wait_for_progress()
        stack.fill(disk)
    stack.wait_for_progress()


def control(stack: OnImages) -> list[str]:
    """Returns the checks that fail after a cut without fsync.  Work in progress can't make these fail."""
    stack.execute('CHECKPOINT')
    stack.set('fsync', 'off')
    for disk in stack.disks.values():
        disk.flush()
    for name in 'service', 'customers', 'writer':
        stack.parts[name].start()
    stack.wait_for_progress()
    for application in stack.applications:
        application.stop()
    stack.cut_power()
    books = stack.books()
    return [name for name in ('lost commit', 'phantom event', 'wrong answer') if check.CHECKS[name][0](books)]


def main(stack: OnImages) -> bool:
    stack.start()
    cause_faults(stack)
    drain(stack)
    books = stack.books()
    failures = [*check.failures(books), *offset_warnings(stack)]
    noticed = control(stack)
    print(*failures, f'{stack.folder.name}: {2 * CUTS} power cuts, {len(stack.disks)} full disks, '
          f'{len(books.outbox)} events, {len(books.kafka) - len(set(books.kafka))} duplicates, '
          f'{len(books.payments)} payments, {len(failures)} failed checks',
          f'the control without fsync finds: {", ".join(noticed) or "NOTHING"}', sep='\n')
    return bool(noticed) and not failures


signal.signal(signal.SIGTERM, signal.default_int_handler)
folder, *built = map(Path, sys.argv[1:])
folder.mkdir()
os.chdir(folder)
system = ManagedOnImages(folder, *built) if built else OnImages(folder)
try:
    sys.exit(0 if main(system) else 1)
finally:
    system.stop()
