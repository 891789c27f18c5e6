"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._api.once import async_once as async_once
from idem._common.ids import Id as Id
from idem._requests.record import Mode as Mode
from idem._requests.record import NotFinal as NotFinal
from idem._requests.record import Request as Request
