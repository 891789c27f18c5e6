"""Makes request handlers and Kafka consumers safe to retry.

idem.aio has the same for asyncio.  idem.sqlalchemy and idem.django have the adapters for these ORMs.
"""

from . import aio
from .call import Attempt, Call
from .database import Connection, Database
from .faults import Unavailable
from .inbox import Inbox
from .message import Message
from .outbox import emit
from .record import once
from .response import BadRequest, Response

__all__ = ['Attempt', 'BadRequest', 'Call', 'Connection', 'Database', 'Inbox', 'Message', 'Response', 'Unavailable',
           'aio', 'emit', 'once']
