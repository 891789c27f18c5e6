import signal
import sys
from contextlib import closing

from confluent_kafka import Consumer, KafkaException
from django.core.management.base import BaseCommand, CommandParser
from idem import Message

from courses.enrollment import INBOX


class Command(BaseCommand):
    help = 'Gives a seat for each authorized payment.'

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument('brokers')

    def handle(self, *args: object, **options: str) -> None:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        with closing(Consumer({'bootstrap.servers': options['brokers'], 'group.id': 'courses-enrollment',
                               'auto.offset.reset': 'earliest', 'enable.auto.commit': False})) as consumer:
            consumer.subscribe(['payments.payment-authorized'])
            while True:
                INBOX.handle_requeued()
                if (record := consumer.poll(1)) is None:
                    continue
                if record.error():
                    raise KafkaException(record.error())
                INBOX.handle(Message.from_confluent(record))
                consumer.commit(message=record)
