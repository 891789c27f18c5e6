import logging
import signal
import sys
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException
from django.core.management.base import BaseCommand, CommandParser
from idem import Message

from courses.enrollment import INBOX


def report(error: KafkaError | None, partitions: object = None) -> None:
    """Kafka's client recovers from all errors but _FATAL, for which fatal() is false when it comes from poll."""
    if error and error.code() == KafkaError._FATAL:
        raise KafkaException(error)
    if error:
        logging.warning('%s', error)


class Command(BaseCommand):
    help = 'Gives a seat for each authorized payment.'

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument('brokers')

    def handle(self, *args: object, **options: str) -> None:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        with closing(Consumer({'bootstrap.servers': options['brokers'], 'group.id': 'courses-enrollment',
                               'auto.offset.reset': 'earliest', 'enable.auto.commit': False,
                               'on_commit': report})) as consumer:
            consumer.subscribe(['payments.payment-authorized'])
            while True:
                INBOX.handle_requeued()
                if (record := consumer.poll(1)) is None:
                    continue
                if record.error():
                    report(record.error())
                    continue
                INBOX.handle(Message.from_confluent(record))
                consumer.commit(message=record)
