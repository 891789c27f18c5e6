"""A subclass of Database with its own transaction."""

from contextlib import contextmanager
from datetime import timedelta
from threading import Timer
from unittest.mock import Mock

import idem
import idem.sqlalchemy
import psycopg
from docstrings import run_example
from support import CREATED, MESSAGE, Case, payment, sql, watchdog_period

TenantDatabase = run_example(idem.Database.transaction, idem=idem, current_tenant=lambda: 'asha').TenantDatabase


class OwnDatabase(idem.Database):
    @contextmanager
    def transaction(self):
        with psycopg.connect(options='-c app.tenant=asha') as db:
            yield db


def note_tenant(db, *_):
    db.execute("INSERT INTO effect VALUES (gen_random_uuid(), 'tenant', current_setting('app.tenant', true))")
    return CREATED


class Subclasses(Case):
    def test_every_callback_runs_in_the_overridden_transaction(self):
        for database in TenantDatabase(psycopg.connect), OwnDatabase(None):
            with self.subTest(type(database).__name__):
                self.setUp()
                for _ in range(2):
                    idem.once(database, 'o', 'p', 'order', None, note_tenant)
                    payment(database=database, prepare=note_tenant, settle=note_tenant).run('p', 'payment', None)
                    idem.Inbox('c', database, note_tenant).handle(MESSAGE)
                self.assertEqual(sql('SELECT ref FROM effect'), [('asha',)] * 4)

    def test_recovery(self):
        call = payment(
            database=TenantDatabase(psycopg.connect),
            settle=note_tenant,
            send=Mock(side_effect=[None, 'yes']),
            dedup_window=timedelta(days=1),
            backoff=timedelta(0),
        )
        self.assertEqual(call.run('p', 'k', None).status, 503)
        call.recover()
        self.assertEqual(sql('SELECT ref FROM effect'), [('asha',)])

    def test_failure_rolls_back_and_counts_as_usual(self):
        def failing(db, _):
            note_tenant(db)
            raise KeyError

        database = TenantDatabase(psycopg.connect)
        self.assertRaises(KeyError, idem.once, database, 'o', 'p', 'k', None, failing)
        self.assert_nothing_stored()
        idem.Inbox('c', database, failing, max_attempts=1).handle(MESSAGE)
        self.assertEqual(sql('SELECT attempts, (SELECT count(*) FROM effect) FROM idem.dead_letter'), [(1, 0)])

    def test_wait_for_a_lock_is_no_silence(self):
        with psycopg.connect() as other, watchdog_period(2), self.assertNoLogs('idem', 'WARNING'):
            other.execute("SELECT inbox_apply('c', 'id')")
            Timer(5, other.rollback).start()
            idem.Inbox('c', TenantDatabase(psycopg.connect), note_tenant).handle(MESSAGE)
        self.assertEqual(sql('SELECT ref FROM effect'), [('asha',)])
