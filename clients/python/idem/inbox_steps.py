"""A module of earlier releases, kept for the type of handle_batch's results."""

from idem._inbox.statements import Outcome as Outcome
