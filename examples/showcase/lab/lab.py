"""The parts that stay from run to run: PostgreSQL with idem, Kafka, and the line between them."""

import itertools
import pathlib
import threading

from parts import EXAMPLES, Cluster, Kafka, Programs, TopicReader
from run import Run
from services import PARTITIONS, TOPIC
from wire import Wire


class Lab:
    def __init__(self, folder, bin_folder, kafka_jars):
        self.folder, self.jars = pathlib.Path(folder), kafka_jars
        self.programs = Programs(self.folder, keep=False)
        self.cluster = Cluster(self.programs, bin_folder)
        self.wire = Wire()
        self.numbers = itertools.count(1)
        self.runs = {}
        self.sessions = {}
        self.one_at_a_time = threading.Lock()
        self.listeners = set()  # queues of the pages that are open

    def start(self):
        self.kafka = Kafka(self.programs, self.jars, TOPIC, PARTITIONS, advertised_port=self.wire.port)
        self.start_server()  # while Kafka starts
        self.wire.start(self.kafka.port)
        self.kafka.wait_until_ready()
        self.topic = TopicReader(self.kafka.address, TOPIC, PARTITIONS)

    def start_server(self):
        self.cluster.create(f"""
idem.databases = 'shop'
idem.kafka_brokers = '127.0.0.1:{self.wire.port}'
""")
        self.cluster.start()
        for database in ('shop', 'wallet'):
            self.cluster.load(database, EXAMPLES / 'showcase/lab' / f'{database}.sql')

    def stop(self):
        self.programs.stop()

    def query(self, database, statement, parameters=None):
        """The rows of one statement, on a session that is kept until the server ends it."""
        session = self.sessions.get(database)
        if session is None or session.closed:
            session = self.sessions[database] = self.cluster.connect(database)
        cursor = session.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []

    def run(self, wish):
        with self.one_at_a_time:
            number = next(self.numbers)
            run = self.runs[number] = Run(self, number, wish)
            return run.do()

    def tell(self, event, value):
        for listener in list(self.listeners):
            listener.put((event, value))
