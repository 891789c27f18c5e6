"""One adapter for each database library.  Only psycopg is always installed."""
