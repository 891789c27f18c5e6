"""Databases of the tests' own, on the server that PG* name."""

import os
import uuid
from contextlib import contextmanager
from importlib.resources import files

import psycopg

FIRST_DATABASE = os.environ.get('PGDATABASE', 'postgres')  # only to create and drop the others

idle_connections = {}  # a list for each libpq_settings() whose connections are reused


def libpq_settings():
    return frozenset((name, value) for name, value in os.environ.items() if name.startswith('PG'))


@contextmanager
def reusing_connections():
    """Has `transaction` reuse its connections, but not while a test points PG* to another database or to a proxy."""
    settings = libpq_settings()
    idle_connections[settings] = []
    try:
        yield
    finally:
        for db in idle_connections.pop(settings):
            db.close()


def take_connection(idle):
    try:
        return idle.pop()
    except IndexError:  # another thread can take the last one at any time
        return psycopg.connect(autocommit=True, prepare_threshold=None)


@contextmanager
def transaction():
    """Gives a session without state.  A new one is slow, since it compiles idem's functions and opens its tables."""
    idle = idle_connections.get(libpq_settings())
    if idle is None:
        with psycopg.connect() as db:
            yield db
        return
    db = take_connection(idle)
    try:
        with db.transaction():
            yield db
        db.execute('DISCARD ALL')
    except BaseException:
        db.close()
        raise
    idle.append(db)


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
