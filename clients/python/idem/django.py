"""idem for Django on psycopg 3.  Callbacks may use the ORM, and get its connection."""

from idem._adapters.django.database import Database

__all__ = ['Database']

Database.__module__ = __name__      # for pickles
