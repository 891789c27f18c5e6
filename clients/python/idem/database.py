"""A module of earlier releases, kept for their imports and pickles."""

from idem import *  # noqa: F403
from idem._adapters.psycopg.database import AsyncConnection as AsyncConnection
from idem._adapters.psycopg.database import AsyncDatabase as AsyncDatabase
from idem._adapters.psycopg.database import Atomic as Atomic
from idem._adapters.psycopg.database import BorrowedFromSubclass, BorrowedPsycopg
from idem._adapters.psycopg.database import KeptConnection as KeptConnection

PsycopgLink = BorrowedPsycopg
SubclassLink = BorrowedFromSubclass
