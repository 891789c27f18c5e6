"""The fault test on the plain SQL install: one server without idem's files, and two instances of idem-relay."""

import random
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import psycopg
from network import HOST
from pace import pause, wait_until
from schedule import KINDS, Schedule
from stack import HERE, SETTINGS, Stack, dsn


class ManagedStack(Stack):
    nodes = ('postgres',)
    relays = ('relay1', 'relay2')

    def __init__(self, folder: Path, built: Path) -> None:
        super().__init__(folder)
        self.built = built

    def start_idem(self) -> None:
        subprocess.run(['initdb', '-D', self.folder / 'postgres', '-A', 'trust', '-N', '-E', 'UTF8'], check=True)
        self.add('postgres', 'postgres', '-D', 'postgres', '-h', HOST, '-p', str(self.ports['postgres']), '-k', '',
                 '--fsync=off', '--jit=off', '--max_connections=300')
        self.wait_for_database()
        with psycopg.connect(self.dsn) as db:
            db.execute('CREATE ROLE relay LOGIN; CREATE ROLE owner LOGIN; ALTER DATABASE postgres OWNER TO owner')
        with psycopg.connect(self.dsn, user='owner', autocommit=True) as db:
            db.execute((self.built / 'idem-plain.sql').read_text())
            db.cursor().executemany('INSERT INTO idem.settings VALUES (%s, %s)', SETTINGS.items())
            db.execute("SELECT idem.grant_rights('relay', 'relay')")
            db.execute((HERE / 'schema.sql').read_text())
        for name in self.relays:
            self.add(name, str(self.built / 'idem-relay'), '--brokers', self.bootstrap[name],
                     '--dbname', f'{self.dsn_of(name)} user=relay application_name={name}')

    def dsn_of(self, client: str) -> str:
        return dsn([self.network.link(self.ports['postgres'], client, 'postgres')])

    def wait_for_database(self) -> None:
        def answers() -> bool:
            self.parts['postgres'].require_running()
            return self.query('SELECT true')
        wait_until('the database answers', answers, psycopg.OperationalError)

    def wait_for_publisher(self, besides: str = '') -> str:
        """Returns the instance that holds the lock, once it has published something."""
        return wait_until('a relay publishes', partial(self.query, f"""
            SELECT min(application_name) FROM idem.relay_state() JOIN pg_stat_activity USING (pid)
            WHERE published > 0 AND application_name <> '{besides}'"""), psycopg.OperationalError)


class ManagedSchedule(Schedule):
    stack: ManagedStack
    switch = 'takeovers'

    def idem_lanes(self) -> dict[str, Callable[[random.Random], None]]:
        return {'relays': self.relays}

    def relays(self, dice: random.Random) -> None:
        """Alternates a round of short faults with one that lasts until the other instance publishes."""
        short = [(role, kind) for role in ('publisher', 'publisher', 'waiting', 'database') for kind in KINDS]
        for fatal in self.deal(dice, list(KINDS)):
            for role, kind in dice.sample(short, len(short)):
                pause(dice.uniform(0.2, 1.5))
                publisher = self.stack.wait_for_publisher()
                waiting, = set(self.stack.relays) - {publisher}
                name = {'publisher': publisher, 'waiting': waiting, 'database': 'postgres'}[role]
                with self.fault(self.stack.parts[name], kind):
                    pause(dice.uniform(0.2, 0.8))
            self.wait_for_payments()
            publisher = self.stack.wait_for_publisher()
            with self.fault(self.stack.parts[publisher], fatal):
                self.stack.wait_for_publisher(besides=publisher)
            self.switches += 1
