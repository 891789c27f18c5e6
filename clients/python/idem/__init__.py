"""Control flow for applications of idem.  idem.aio has the same for asyncio, and idem.sqlalchemy the ORM's adapter."""

from . import aio
from .call import Attempt, Call
from .database import Connection, Database
from .inbox import Inbox
from .message import Message
from .outbox import emit
from .record import once
from .response import BadRequest, Response, Unavailable

__all__ = ['Attempt', 'BadRequest', 'Call', 'Connection', 'Database', 'Inbox', 'Message', 'Response', 'Unavailable',
           'aio', 'emit', 'once']
