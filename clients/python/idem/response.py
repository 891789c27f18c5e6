"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
