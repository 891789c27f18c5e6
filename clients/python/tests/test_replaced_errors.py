"""An effect that raises another error in place of a timeout decides how the inbox treats the failure."""

from urllib.error import HTTPError

import idem
import psycopg
from support import DATABASE, MESSAGE, Case, sql


class ReplacedErrors(Case):
    def test_plain_os_error_stops_the_consumer(self):
        for cause in TimeoutError(), HTTPError('', 503, '', None, None):

            def effect(db, _, cause=cause):
                raise OSError('the service is unavailable') from cause

            self.assertRaises(OSError, idem.Inbox('c', DATABASE, effect).handle, MESSAGE)
            self.assert_nothing_stored()

    def test_error_without_a_cause_has_max_attempts(self):
        def effect(db, _):
            try:
                db.execute("SELECT fail('57014')")
            except psycopg.errors.QueryCanceled:
                raise RuntimeError('timed out') from None

        idem.Inbox('c', DATABASE, effect, max_attempts=1).handle(MESSAGE)
        self.assertEqual(sql('SELECT attempts FROM idem.dead_letter'), [(1,)])
