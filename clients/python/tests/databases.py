"""Databases of the tests' own, on the server that PG* name."""

import os
import uuid
from contextlib import contextmanager
from importlib.resources import files

import psycopg

FIRST_DATABASE = os.environ.get('PGDATABASE', 'postgres')  # only to create and drop the others


def administer(statement, dbname=FIRST_DATABASE):
    with psycopg.connect(dbname=dbname, autocommit=True, connect_timeout=10) as db:
        db.execute(statement)


@contextmanager
def database_name():
    """Gives a unique name, and afterwards drops the database that has it."""
    name = f'idem_python_{uuid.uuid4().hex}'
    try:
        yield name
    finally:
        # WITH (FORCE) fails for an ordinary role if it meets autovacuum, which a plain DROP ends by itself.
        administer(
            'SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity'
            f" WHERE datname = '{name}' AND usename = current_user"
        )
        administer(f'DROP DATABASE IF EXISTS {name}')


@contextmanager
def empty_database():
    with database_name() as name:
        administer(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'")
        yield name


@contextmanager
def database_with_idem():
    """It has the plain SQL install that the package carries."""
    with empty_database() as name:
        administer(files('idem').joinpath('idem-plain.sql').read_bytes(), name)
        administer('SELECT idem.mark_for_tests()', name)
        yield name
