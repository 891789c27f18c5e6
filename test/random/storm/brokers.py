"""A Kafka cluster of three brokers."""

import os
import re
import shutil
import socket
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from network import HOST, Network, free_port
from pace import wait_until
from parts import Part

NODES = (1, 2, 3)


class Refused(Exception):
    """A broker did not carry out a command."""


class Brokers:
    def __init__(self, add: Callable[..., Part], folder: Path, network: Network, proxied: tuple[str, ...],
                 more_settings: dict[str, object]) -> None:
        """Starts them with add.  Each proxied client has listeners of its own, and the others use "direct"."""
        prepared = os.environ['IDEM_KAFKA_PREPARED']
        controllers = {number: free_port() for number in NODES}
        addresses: dict[str, list[str]] = {client: [] for client in ('direct', *proxied)}
        self.command_ports = {number: free_port() for number in NODES}
        self.parts = []
        for number, controller in controllers.items():
            name = f'kafka{number}'
            ports = {client: free_port() for client in addresses}
            for client, port in ports.items():
                addresses[client].append(f'{HOST}:{port if client == "direct" else network.link(port, name, client)}')
            ports['controller'] = controller
            shutil.copytree(f'{prepared}/formatted', folder / name)
            meta = folder / name / 'meta.properties'
            meta.write_text(re.sub(r'directory\.id=.*', f'directory.id=idem-tests-directory{number}A',
                                   meta.read_text().replace('node.id=1', f'node.id={number}')))
            settings = {
                'process.roles': 'broker,controller', 'node.id': number, 'log.dirs': folder / name,
                'controller.quorum.voters': ','.join(f'{n}@{HOST}:{port}' for n, port in controllers.items()),
                'listeners': ','.join(f'{who.upper()}://{HOST}:{port}' for who, port in ports.items()),
                'advertised.listeners': ','.join(f'{who.upper()}://{at[-1]}' for who, at in addresses.items()),
                'listener.security.protocol.map': ','.join(f'{who.upper()}:PLAINTEXT' for who in ports),
                'inter.broker.listener.name': 'DIRECT', 'controller.listener.names': 'CONTROLLER',
                'auto.create.topics.enable': 'false', 'min.insync.replicas': 2, 'offsets.topic.num.partitions': 1,
                'group.initial.rebalance.delay.ms': 0, 'num.network.threads': 1, **more_settings}
            (folder / f'{name}.properties').write_text(''.join(f'{k}={v}\n' for k, v in settings.items()))
            self.parts.append(add(
                name, 'java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-Xmx512m',
                f'-XX:SharedArchiveFile={prepared}/classes.jsa', '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn',
                '-cp', f'{os.environ["IDEM_KAFKA_JARS"]}/*:{prepared}/clients.jar',
                'Broker', str(self.command_ports[number]), addresses['direct'][-1], f'{name}.properties'))
        self.bootstrap = {client: ','.join(found) for client, found in addresses.items()}
        self.client_settings = {'bootstrap.servers': self.bootstrap['direct'], 'log_level': 0,
                                'reconnect.backoff.max.ms': 500}
        self.admin = AdminClient(self.client_settings)

    def administrate(self, command: str) -> None:
        """test/support/clients/Broker.java lists the commands."""
        with socket.create_connection((HOST, self.command_ports[1]), timeout=180) as broker:
            broker.sendall(f'{command}\n'.encode())
            answer = broker.makefile().readline().strip()
        if answer != 'ok':
            raise Refused(f'{command}: {answer}')

    def wait_until_in_sync(self) -> None:
        def in_sync() -> bool:
            cluster = self.admin.list_topics(timeout=3)
            return len(cluster.brokers) == len(NODES) and all(
                len(each.isrs) == len(each.replicas)
                for topic in cluster.topics.values() for each in topic.partitions.values())
        wait_until('all brokers are in sync', in_sync, KafkaException)

    def replicas(self, topic: str, partition: int) -> list[int]:
        """The leader comes first."""
        def look() -> list[int]:
            state = self.admin.list_topics(timeout=3).topics[topic].partitions[partition]
            return sorted(state.replicas, key=lambda node: node != state.leader) if state.leader in NODES else []
        return wait_until(f'{topic}/{partition} has a leader', look, KafkaException, KeyError)

    def reassign(self, topic: str, partition: int, nodes: list[int]) -> None:
        self.administrate(f'reassign {topic} {partition} {",".join(map(str, nodes))}')
        wait_until(f'{topic}/{partition} is on {nodes}', lambda: set(self.replicas(topic, partition)) == set(nodes))

    def elect_follower(self, topic: str, partition: int) -> None:
        """A preferred election, after which the old leader is still up and a replica."""
        def has_moved() -> bool:
            if self.replicas(topic, partition)[0] != leader:
                return True
            self.administrate(f'elect {topic} {partition}')
            return False

        leader, *followers = self.replicas(topic, partition)
        self.reassign(topic, partition, [*followers, leader])
        wait_until(f'{topic}/{partition} has a new leader', has_moved, Refused)
