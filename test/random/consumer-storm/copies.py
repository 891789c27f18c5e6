"""Copies of the database, each of which can take its place."""

import shutil
import signal
import subprocess
from itertools import count

import psycopg
from network import HOST, free_port
from pace import pause, wait_until
from system import DATABASE, System, wait_for_server

NUMBERS = count(1)


class Copy:
    """It runs on a port of its own until it takes over."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.name, self.port = f'database{next(NUMBERS)}', free_port()
        self.source = ['-h', HOST, '-p', str(system.port)]

    def take_base_backup(self, *options: str) -> None:
        subprocess.run(['pg_basebackup', *self.source, '-D', self.system.folder / self.name, '--checkpoint', 'fast',
                        '--no-sync', '--no-manifest', *options], check=True)

    def start(self) -> None:
        self.server = self.system.start_server(self.name, self.port)
        self.session = wait_for_server(self.port)

    def take_over(self) -> None:
        """Moves to the members' port.  The old database must be gone."""
        system = self.system
        shutil.rmtree(system.folder / system.database.name)
        system.remove(self.server, signal.SIGINT)
        system.database = system.start_server(self.name, system.port)
        system.wait_for_database()


class Backup(Copy):
    def __init__(self, system: System) -> None:
        super().__init__(system)
        self.take_base_backup()
        self.start()


class Dump(Copy):
    def __init__(self, system: System) -> None:
        super().__init__(system)
        dump = subprocess.run(['pg_dump', *self.source, '-Fc', DATABASE], stdout=subprocess.PIPE, check=True).stdout
        system.make_cluster(self.name)
        self.start()
        self.session.execute('CREATE ROLE service LOGIN')
        subprocess.run(['pg_restore', '-h', HOST, '-p', str(self.port), '-1', '-d', DATABASE], input=dump, check=True)

    def take_over(self) -> None:
        """idem knows it for a copy, so the members wait until it is resumed."""
        super().take_over()
        pause(3)
        wait_until('idem_resume succeeds', lambda: self.system.query('SELECT idem_resume()'),
                   psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected)


class Standby(Copy):
    def __init__(self, system: System) -> None:
        super().__init__(system)
        self.take_base_backup('--write-recovery-conf')
        self.start()
        self.wait_for_replication('async')

    def wait_for_replication(self, mode: str) -> None:
        wait_until(f'the standby streams as {mode}', lambda: self.system.query(
            "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = %s", mode))

    def make_synchronous(self) -> None:
        self.system.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.system.query('SELECT pg_reload_conf()')
        self.wait_for_replication('sync')

    def disconnect(self) -> None:
        """Returns once it has replayed what it has."""
        self.session.execute('ALTER SYSTEM RESET primary_conninfo')
        self.session.execute('SELECT pg_reload_conf()')
        wait_until('the standby has no more WAL', lambda: self.session.execute("""
            SELECT 1 FROM pg_stat_activity WHERE backend_type = 'startup'
                AND wait_event = 'RecoveryRetrieveRetryInterval' AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)
            """).fetchall())

    def take_over(self) -> None:
        """The members find a standby at first."""
        super().take_over()
        pause(1)
        self.system.query('SELECT pg_promote()')
