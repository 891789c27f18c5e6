"""Control flow for applications of the PostgreSQL extension idem."""

from .call import Attempt, Call
from .inbox import Inbox, Message
from .record import BadRequest, Connection, Database, Response, once

__all__ = ['Attempt', 'BadRequest', 'Call', 'Connection', 'Database', 'Inbox', 'Message', 'Response', 'once']
