"""idem for Django on psycopg 3.  `Database` shows a view, and a consumer in a management command.

Import this module by name, so that a type checker knows it.
"""

from idem._adapters.django.database import Database

__all__ = ['Database']

Database.__module__ = __name__      # for pickles
