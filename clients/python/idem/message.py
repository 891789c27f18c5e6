"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._inbox.message import Fields as Fields
from idem._inbox.message import Headers as Headers
from idem._inbox.message import Part as Part
