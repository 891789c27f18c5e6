"""Configures and starts the system under test."""

import getpass
import json
import os
import subprocess
import sys
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import psycopg
from brokers import Brokers
from network import HOST, Network, free_port
from pace import wait_until
from parts import Node, Part, WorkerRelay

HERE = Path(__file__).resolve().parent
BANKS = ('remembering', 'forgetful')
SETTINGS = {'lease': '3s', 'call_margin': '1s', 'call_grace': '1s',
            'wait_for_standby': os.environ.get('IDEM_STORM_WAIT', 'on')}


def dsn(ports: list[int]) -> str:
    return (f'host={",".join(HOST for _ in ports)} port={",".join(map(str, ports))} dbname=postgres '
            'target_session_attrs=primary connect_timeout=2 sslmode=disable gssencmode=disable')


class Stack:
    nodes = ('pg1', 'pg2')
    relays: tuple[str, ...] = ('relay',)
    # The bulk writer's sessions, each with its synchronous_commit and the size of its batches.
    # Local commits are visible before the standby has them: only the relay's wait keeps them from becoming phantoms.
    writers = (('local', 150), ('on', 1000))

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.network = Network()
        self.parts: dict[str, Any] = {}
        self.ports = {name: free_port() for name in self.nodes}
        self.dsn = dsn(list(self.ports.values()))

    def add(self, name: str, *command: str, kind: type[Part] = Part) -> Any:
        self.parts[name] = kind(name, self.folder, self.network, list(command))
        return self.parts[name]

    def start(self) -> None:
        self.start_kafka()
        self.start_database()
        self.start_idem()
        self.create_topics()
        self.start_applications()

    def server_settings(self) -> dict[str, str]:
        return {'shared_preload_libraries': 'idem', 'idem.kafka_brokers': self.bootstrap['relay'],
                **{f'idem.{key}': value for key, value in SETTINGS.items()}}

    def start_idem(self) -> None:
        with psycopg.connect(self.dsn) as db:
            db.execute('CREATE EXTENSION idem')
            db.execute((HERE / 'schema.sql').read_text())
        self.relay = WorkerRelay([self.parts[name] for name in self.nodes], self.network)

    def dsn_of(self, client: str) -> str:
        return dsn([self.network.link(port, client, 'database') for port in self.ports.values()])

    def stop(self) -> None:
        for part in reversed(self.parts.values()):
            part.stop()

    def start_kafka(self) -> None:
        """Each relay and the consumer have listeners of their own, so that each can be cut off alone."""
        self.kafka = Brokers(self.add, self.folder, self.network, (*self.relays, 'consumer'), {
            'broker.heartbeat.interval.ms': 500, 'broker.session.timeout.ms': 3000,
            'group.min.session.timeout.ms': 2000})
        self.bootstrap = self.kafka.bootstrap

    def create_topics(self) -> None:
        self.kafka.wait_until_in_sync()
        self.kafka.administrate('create payments 1 3')
        self.kafka.administrate('create sequences 3 3')

    def start_etcd(self) -> None:
        self.etcd = free_port()
        clients, peers = f'http://{HOST}:{self.etcd}', f'http://{HOST}:{free_port()}'
        self.add('etcd', 'etcd', '--enable-v2', '--data-dir=etcd', '--heartbeat-interval=50', '--election-timeout=250',
                 f'--listen-client-urls={clients}', f'--advertise-client-urls={clients}', f'--listen-peer-urls={peers}',
                 f'--initial-advertise-peer-urls={peers}', f'--initial-cluster=default={peers}')

    def start_database(self) -> None:
        self.start_etcd()
        subprocess.run(['initdb', '-D', self.folder / 'pg1', '-A', 'trust', '-N', '-E', 'UTF8'], check=True)
        self.start_node('pg1')
        wait_until('there is a primary', lambda: self.query('SELECT 1'), psycopg.OperationalError)
        self.start_node('pg2')
        self.wait_for_pair()

    def start_node(self, name: str) -> None:
        """A node that is cut off loses etcd and the other node, and still reaches its clients and Kafka."""
        def addresses(port: int) -> dict[str, str]:
            return {'listen': f'{HOST}:{port}', 'connect_address': f'{HOST}:{self.network.link(port, *self.ports)}'}

        (self.folder / f'{name}.yml').write_text(json.dumps({
            'scope': 'storm', 'name': name, 'restapi': addresses(free_port()), 'watchdog': {'mode': 'off'},
            'etcd': {'hosts': f'{HOST}:{self.network.link(self.etcd, name, "etcd")}', 'use_proxies': True},
            'bootstrap': {'dcs': {
                'ttl': 5, 'loop_wait': 1, 'retry_timeout': 2,
                'synchronous_mode': True, 'synchronous_mode_strict': True, 'maximum_lag_on_failover': 1 << 40,
                'postgresql': {'use_pg_rewind': True,
                               'parameters': {'wal_keep_size': '256MB', 'max_connections': 300}}}},
            'postgresql': {
                **addresses(self.ports[name]), 'data_dir': str(self.folder / name),
                'pgpass': str(self.folder / f'{name}.pgpass'), 'basebackup': [{'checkpoint': 'fast'}, 'no-sync'],
                'remove_data_directory_on_rewind_failure': True,
                'authentication': {role: {'username': getpass.getuser()} for role in ('superuser', 'replication')},
                'parameters': {
                    'unix_socket_directories': '', 'wal_retrieve_retry_interval': '500ms', 'jit': 'off',
                    'fsync': 'off',     # killing processes loses nothing that the kernel has
                    **self.server_settings()}}}))
        self.add(name, 'patroni', f'{name}.yml', kind=Node)

    def query(self, sql: str, node: Node | None = None) -> Any:
        """The first value, from that node if it is a primary, or else from any primary."""
        with psycopg.connect(dsn([self.ports[node.name]]) if node else self.dsn) as db:
            return db.execute(sql).fetchall()[0][0]

    def wait_for_database(self) -> None:
        self.wait_for_pair()

    def wait_for_pair(self) -> tuple[Node, Node]:
        """Returns primary and standby, once Patroni would promote the standby."""
        def pair() -> tuple[Node, Node] | None:
            etcd = HTTPConnection(HOST, self.etcd, timeout=2)
            etcd.request('GET', '/v2/keys/service/storm/sync')
            state = json.loads(json.load(etcd.getresponse())['node']['value'])
            primary, standby = self.parts[state['leader']], self.parts[state['sync_standby']]
            streams = self.query("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'", primary)
            return (primary, standby) if streams else None
        return wait_until('there is a synchronous standby', pair, OSError, KeyError, psycopg.OperationalError)

    def start_applications(self) -> None:
        servers = {name: free_port() for name in (*BANKS, 'service')}
        calls = {'service': BANKS, 'sweeper': BANKS, 'customers': ('service',)}
        self.applications = []
        for name in (*servers, 'sweeper', 'consumer', 'customers', 'writer'):
            config = {'name': name, 'port': servers.get(name), 'brokers': self.bootstrap['consumer'],
                      'dsn': self.dsn_of(name), 'writers': self.writers,
                      **{other: self.network.link(servers[other], name, other) for other in calls.get(name, ())}}
            self.applications.append(self.add(
                name, 'env', f'PYTHONPATH={HERE.parents[2]}/clients/python', sys.executable,
                f'{HERE}/{"bank" if name in BANKS else name}.py', json.dumps(config)))
