"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._api.emit import AsyncWriter as AsyncWriter
from idem._api.emit import Options as Options
from idem._api.emit import Writer as Writer
from idem._api.emit import async_emit as async_emit
