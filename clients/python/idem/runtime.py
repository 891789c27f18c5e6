"""Only for the conformance services of earlier releases, which import run_blocking from here."""

from idem._common.runtime import run_blocking

__all__ = ['run_blocking']
