"""The package for asyncio: the same names, with coroutines as methods and callbacks."""

from idem._adapters.psycopg.database import AsyncDatabase as Database
from idem._api.call import AsyncCall as Call
from idem._api.emit import async_emit as emit
from idem._api.inbox import AsyncInbox as Inbox
from idem._api.once import async_once as once

__all__ = ['Call', 'Database', 'Inbox', 'emit', 'once']

# For pickles, which need a module that has each class under its own name, such as AsyncCall.
Call.__module__ = 'idem.call'
Database.__module__ = 'idem.database'
Inbox.__module__ = 'idem.inbox'
