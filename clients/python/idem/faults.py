"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._common.faults import CommitRefused as CommitRefused
from idem._common.faults import Fault as Fault
