"""The two forms of idem that the demo runs on: the extension, and the plain SQL install with idem-relay."""

import os
import signal

from parts import EXAMPLES, Cluster

DATABASES = ('payments', 'enrollment')
# Short, so that the story does not take minutes.  The standby that the server names never comes.
SETTINGS = {'lease': '2s', 'call_margin': '1s', 'call_grace': '1s', 'wait_for_standby': 'off'}


class Extension:
    after_kill = 'PostgreSQL then restarts all of its processes.'

    def __init__(self, cluster: Cluster, brokers: str) -> None:
        self.cluster, self.brokers = cluster, brokers

    def configuration(self) -> str:
        settings = {**SETTINGS, 'databases': 'payments', 'kafka_brokers': self.brokers}
        return ''.join(f"idem.{name} = '{value}'\n" for name, value in settings.items())

    def install(self) -> None:
        for database in DATABASES:
            self.cluster.load(database, EXAMPLES / f'{database}.sql')

    def about(self) -> str:
        (version,), = self.cluster.query('payments', "SELECT extversion FROM pg_extension WHERE extname = 'idem'")
        return f'idem {version}; its relay sends events to Kafka'

    def kill_relay(self, backend: int) -> int:
        """Returns the process that was killed."""
        os.kill(backend, signal.SIGKILL)
        return backend


class Managed:
    after_kill = 'It is then started again, as systemd would do.'

    def __init__(self, cluster: Cluster, brokers: str) -> None:
        self.cluster, self.brokers = cluster, brokers

    def configuration(self) -> str:
        return "shared_preload_libraries = ''\n"

    def install(self) -> None:
        """As the databases' owner, who is no superuser."""
        self.cluster.query('postgres', 'CREATE ROLE owner LOGIN CREATEROLE')
        for database in DATABASES:
            self.cluster.query('postgres', f'CREATE DATABASE {database} OWNER owner')
            for script in EXAMPLES.parent / 'idem-plain.sql', EXAMPLES / f'{database}.sql':
                self.cluster.run_script(database, script, 'owner')
            for setting in SETTINGS.items():
                self.cluster.query(database, 'INSERT INTO idem.settings VALUES (%s, %s)', setting)
        self.start_relay()

    def start_relay(self) -> None:
        self.relay = self.cluster.programs.start('idem-relay', [
            EXAMPLES.parent / 'idem-relay', '--dbname', self.cluster.dsn('payments', 'payments_relay'),
            '--brokers', self.brokers])

    def about(self) -> str:
        (version,), = self.cluster.query('payments', 'SELECT idem.plain_version()')
        return f'idem {version} in plain SQL; idem-relay sends events'

    def kill_relay(self, _backend: int) -> int:
        killed: int = self.relay.pid
        self.relay.kill()
        self.start_relay()
        return killed
