"""The adapter for psycopg 3, and for an ORM that lends its psycopg connection."""
