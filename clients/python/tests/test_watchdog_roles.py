"""The watchdog in sessions that have run SET ROLE, which hides the state of the login's sessions from them."""

import os
from unittest.mock import Mock, patch

import idem
import psycopg
import pytest
from databases import database_with_idem
from silent_proxy import SilentProxy
from support import MESSAGE, sql, watchdog_period

ROLE = 'pg_database_owner'  # the tests' login may take it, and may not be able to create another
WRITE = 'INSERT INTO effect DEFAULT VALUES'


@pytest.fixture(autouse=True)
def own_database():
    with database_with_idem() as name, patch.dict(os.environ, PGDATABASE=name):
        sql(f"SELECT idem.grant_rights('consumer', '{ROLE}'); CREATE TABLE effect (); GRANT ALL ON effect TO {ROLE}")
        yield


def connect():
    db = psycopg.connect()
    db.execute(f'SET ROLE {ROLE}')
    db.commit()
    return db


def test_slow_statement_is_not_cut(caplog):
    def effect(db, _):
        db.execute('SELECT pg_sleep(9)' if counted.call_count == 1 else 'SELECT')
        db.execute(WRITE)

    counted = Mock(side_effect=effect)
    with watchdog_period(4):
        idem.Inbox('c', connect, counted).handle(MESSAGE)
    assert (counted.call_count, sql('SELECT count(*) FROM effect'), caplog.messages) == (1, [(1,)], [])


def test_silent_proxy_is_noticed_although_the_session_is_still_there(caplog):
    def effect(db, _):
        if counted.call_count == 1:
            db.execute("SET LOCAL idle_in_transaction_session_timeout = '2min'")
            proxy.drop_answers()
        db.execute(WRITE)

    proxy, counted = SilentProxy(), Mock(side_effect=effect)
    with patch.dict(os.environ, proxy.environment), watchdog_period(0.5):
        idem.Inbox('c', connect, counted).handle(MESSAGE)
    assert 'the database is silent' in caplog.text
    assert sql('SELECT count(*) FROM effect') == [(1,)]
