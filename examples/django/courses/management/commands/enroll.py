from django.core.management.base import BaseCommand, CommandParser

from courses.enrollment import INBOX


class Command(BaseCommand):
    help = 'Gives a seat for each authorized payment.'

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument('brokers')

    def handle(self, *args: object, **options: str) -> None:
        INBOX.consume({'bootstrap.servers': options['brokers'], 'group.id': 'courses-enrollment'},
                      ['payments.payment-authorized'])
