"""idem for SQLAlchemy 2, on psycopg, psycopg2 or asyncpg.  Callbacks get a session."""

from idem._adapters.sqlalchemy.database import AsyncDatabase, Database

__all__ = ['AsyncDatabase', 'Database']

AsyncDatabase.__module__ = Database.__module__ = __name__       # for pickles
