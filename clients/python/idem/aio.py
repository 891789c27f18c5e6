"""The package for asyncio: the same names, with coroutines as methods and callbacks."""

from .call import AsyncCall as Call
from .database import AsyncDatabase as Database
from .inbox import AsyncInbox as Inbox
from .outbox import async_emit as emit
from .record import async_once as once

__all__ = ['Call', 'Database', 'Inbox', 'emit', 'once']
