"""Keeps a consumer out of its group while the database is a copy, where it would take the original's events."""

import logging

from idem._inbox.backlogs import Backlog
from idem._transactions.transaction import Transaction
from idem._transactions.version import VersionCheck

log = logging.getLogger('idem')

COPY_REASON = 'SELECT inbox_copy_reason() AS reason, inbox_server() AS server'


class CopyCheck(Backlog):
    """The step before each new Kafka client, which is repeated until it has passed."""

    def __init__(self, consumer: str, version_check: VersionCheck) -> None:
        self.consumer = consumer
        self.version_check = version_check
        self.reason: str | None = None
        self.has_passed = False
        self.server: str | None = None  # the mark of the one that has answered

    def __str__(self) -> str:
        return f'the start of {self.consumer}'

    async def ask(self, transaction: Transaction) -> str | None:
        await self.version_check.require(transaction)
        (row,) = await transaction.query(COPY_REASON)
        self.server = row.server
        reason: str | None = row.reason
        return reason

    def note(self, reason: str | None) -> None:
        """For the answer of a transaction that has committed."""
        if reason and reason != self.reason:
            log.warning(
                "%s reads no events: this database is a copy (%s), and would take them from the original's consumer "
                'group. If it has replaced the original, follow docs/recovery.md, or call idem_resume() if nothing was '
                'lost. For tests, see "Make a copy for tests" in docs/backups.md.',
                self.consumer,
                reason,
            )
        elif self.reason and not reason:
            log.info('%s goes on: this database no longer counts as a copy', self.consumer)
        self.reason = reason
        self.has_passed = reason is None
