"""Gives each run a database of its own, which PGDATABASE names for the tests and for the programs that they start."""

import os
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import psycopg
import pytest
from databases import administer, database_with_idem, reusing_connections
from programs import DATABASES, Program
from stacks import django

pytest.register_assert_rewrite('tenants')
os.environ['IDEM_NAMESPACE'] = 'test'  # for the listings and recipes

SCHEMA = """
CREATE TABLE effect (id uuid PRIMARY KEY, callback text NOT NULL, ref text NOT NULL CHECK (ref <> 'invalid'));
CREATE FUNCTION fail(state text) RETURNS void LANGUAGE plpgsql
AS $$ BEGIN RAISE EXCEPTION 'scripted' USING ERRCODE = state; END $$"""


@pytest.fixture(scope='session', autouse=True)
def database():
    with ExitStack() as stack:
        try:
            name = stack.enter_context(database_with_idem())
        except (psycopg.OperationalError, psycopg.errors.InsufficientPrivilege) as error:
            pytest.exit(
                'The tests need PostgreSQL 15 or later. Set PGHOST, PGPORT, PGUSER and PGPASSWORD, '
                f'for a role with CREATEDB.\n{error}',
                pytest.ExitCode.USAGE_ERROR,
            )
        administer(SCHEMA, name)
        with patch.dict(os.environ, PGDATABASE=name, PYTHONPATH=str(Path(__file__).parents[1])), reusing_connections():
            yield


@pytest.fixture
def stack():
    yield django()
    django().connection.close()


@pytest.fixture(params=DATABASES)
def program(request):
    yield Program(DATABASES[request.param](), request.param.startswith('async'))
    if request.param == 'django':
        django().connection.close()
