"""A module of earlier releases, kept for their imports and pickles."""

from idem._common.runtime import WrongKind, run_blocking

__all__ = ['WrongKind', 'run_blocking']
