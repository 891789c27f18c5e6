"""Control flow for applications of the PostgreSQL extension idem."""

from .inbox import Inbox, Message

__all__ = ['Inbox', 'Message']
