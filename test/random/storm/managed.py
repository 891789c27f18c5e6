"""The fault test on the plain SQL install: servers without idem's files, and two instances of idem-relay."""

import random
import time
from functools import partial
from pathlib import Path

import psycopg
from pace import pause, wait_until
from parts import Part
from schedule import KINDS, Schedule, log
from stack import HERE, SETTINGS, Stack

# A relay bears with a minute of silence.  It looks at the clock every 20 s, and its probe may take 14 s more.
SILENCE_SECONDS = 100


class ManagedStack(Stack):
    relays = ('relay1', 'relay2')

    def __init__(self, folder: Path, built: Path) -> None:
        super().__init__(folder)
        self.built = built

    def server_settings(self) -> dict[str, str]:
        return {}

    def start_idem(self) -> None:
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

    def wait_for_publisher(self, besides: str = '') -> Part:
        """Returns the instance that holds the lock, once it has published something."""
        return self.parts[wait_until('a relay publishes', partial(self.query, f"""
            SELECT min(application_name) FROM idem.relay_state() JOIN pg_stat_activity USING (pid)
            WHERE published > 0 AND application_name <> '{besides}'"""), psycopg.OperationalError)]

    def wait_for_backlog(self) -> None:
        """A relay that is far behind sends only what the standby has long had, so it could leave no phantom."""
        wait_until('the relay has caught up', partial(self.query, """
            SELECT count(published_at)
            FROM (SELECT published_at FROM idem.outbox ORDER BY seq DESC LIMIT 2000) AS newest"""),
            psycopg.OperationalError)

    def other_relay(self, relay: Part) -> Part:
        name, = set(self.relays) - {relay.name}
        return self.parts[name]


class ManagedSchedule(Schedule):
    stack: ManagedStack
    crashing = 'primary'

    def relay(self, dice: random.Random) -> None:
        """Alternates a round of short faults with one that lasts until the other instance publishes."""
        short = [(role, kind) for role in ('publisher', 'publisher', 'waiting') for kind in KINDS]
        roles = self.deal(dice, ['publisher', 'waiting'])
        for fatal in self.deal(dice, [*KINDS, 'silence']):
            if fatal == 'silence':
                self.silence(self.instance(next(roles, 'publisher')), dice)
                continue
            for role, kind in dice.sample(short, len(short)):
                self.short_fault(self.instance(role), kind, dice)
            self.hand_over(self.instance('publisher'), fatal)

    def instance(self, role: str) -> Part:
        self.stack.wait_for_backlog()
        publisher = self.stack.wait_for_publisher()
        return publisher if role == 'publisher' else self.stack.other_relay(publisher)

    def short_fault(self, relay: Part, kind: str, dice: random.Random) -> None:
        with self.fault(relay, kind):
            pause(dice.uniform(0.2, 0.8))
        pause(dice.uniform(0.2, 1.5))

    def hand_over(self, relay: Part, kind: str) -> None:
        with self.fault(relay, kind):
            successor = self.stack.wait_for_publisher(besides=relay.name)
        log(f'{successor.name} has taken over')

    def silence(self, relay: Part, dice: random.Random) -> None:
        """The instance gets no other fault, so it has to hang up by itself.  After that it has to publish."""
        other = self.stack.other_relay(relay)
        hung_up = self.stack.network.silence(relay.name, 'database')
        deadline = time.monotonic() + SILENCE_SECONDS
        self.count(relay, 'silence')
        while not hung_up.done() and time.monotonic() < deadline:
            self.short_fault(other, dice.choice(KINDS), dice)
            pause(3)
            self.stack.wait_for_backlog()
        if not hung_up.done() or hung_up.result() > SILENCE_SECONDS:
            raise TimeoutError(f'{relay.name} has not hung up within {SILENCE_SECONDS} s of silence')
        log(f'{relay.name} has hung up after {hung_up.result():.0f} s')
        relay.require_running()
        self.hand_over(other, 'kill')
