"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._api.inbox import AsyncInbox as AsyncInbox
from idem._api.inbox import BaseInbox
from idem._inbox.statements import Outcome as Outcome

InboxFlow = BaseInbox
