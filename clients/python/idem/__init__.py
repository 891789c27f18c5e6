"""Makes request handlers and Kafka consumers safe to retry.

idem.aio has the same for asyncio.  idem.sqlalchemy and idem.django have the adapters for these ORMs.
"""

import importlib
import sys
from types import ModuleType
from typing import TYPE_CHECKING

from idem import aio
from idem._adapters.psycopg.database import Connection, Database
from idem._api.call import Call
from idem._api.emit import emit
from idem._api.inbox import Inbox
from idem._api.once import once
from idem._common.faults import Unavailable
from idem._inbox.message import Message
from idem._inbox.status import ConsumerStatus
from idem._requests.call import Attempt
from idem._requests.response import BadRequest, Response

__all__ = ['Attempt', 'BadRequest', 'Call', 'Connection', 'ConsumerStatus', 'Database', 'Inbox', 'Message', 'Response',
           'Unavailable', 'aio', 'emit', 'once']

# Up to 0.5.0, these modules defined the public names.  Pickles name them, and so may an import that an editor wrote.
_FORMER_MODULES = ('call', 'database', 'faults', 'inbox', 'message', 'outbox', 'record', 'response')
sys.modules.update({f'{__name__}.{name}': sys.modules[__name__] for name in _FORMER_MODULES})

if not TYPE_CHECKING:       # a checker would accept any name
    def __getattr__(name: str) -> ModuleType:
        """Imports the adapters when they are first used, since their libraries may be absent."""
        if name in ('django', 'runtime', 'sqlalchemy', *_FORMER_MODULES):
            return importlib.import_module(f'.{name}', __name__)
        raise AttributeError(f'module {__name__!r} has no attribute {name!r}')
