"""The inbox's watchdog, with a short period.  The slow case of test/conformance has the real one."""

import asyncio
import os
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import idem
import psycopg
from silent_proxy import SilentProxy
from stacks import AsyncPsycopg, AsyncSQLAlchemy, SQLAlchemy
from support import MESSAGE, Case, sql, watchdog_period

STACKS = {
    'blocking': lambda: SQLAlchemy('psycopg'),
    'asyncpg': lambda: AsyncSQLAlchemy('asyncpg'),
    'psycopg': AsyncPsycopg,
}


def handle(name, effect):
    """effect(stack, db, run) may return an awaitable.  Returns how often it was run."""
    runs = []
    message = idem.Message('t', 0, 0, uuid.uuid4().hex.encode(), None, None, [])

    def counted(stack, db):
        runs.append(db)
        return effect(stack, db, len(runs))

    async def in_asyncio():
        async def awaited(db, _):
            await counted(stack, db)

        stack = STACKS[name]()
        await idem.aio.Inbox(name, stack.inbox_database, awaited).handle(message)
        await stack.close()

    if name == 'blocking':
        stack = STACKS[name]()
        idem.Inbox(name, stack.database, lambda db, _: counted(stack, db)).handle(message)
        stack.engine.dispose()
    else:
        asyncio.run(in_asyncio())
    return len(runs)


class Watchdog(Case):
    def test_silence_ends_the_wait(self):
        proxy = SilentProxy()

        def effect(stack, db, run):
            if run == 1:
                proxy.silence()
            return stack.execute(db, "INSERT INTO effect VALUES (gen_random_uuid(), 'effect', '')")

        for name in STACKS:
            with patch.dict(os.environ, proxy.environment), watchdog_period(0.5):
                with self.subTest(name), self.assertLogs('idem', 'WARNING') as logs:
                    handle(name, effect)
                    self.assertIn('the database is silent', str(logs.output))
        self.assertEqual(sql('SELECT count(*) FROM effect'), [(len(STACKS),)])

    def test_single_connection_is_left_alone(self):
        with psycopg.connect() as db, watchdog_period(0.5), self.assertNoLogs('idem', 'WARNING'):
            idem.Inbox('c', lambda: db, lambda *_: db.execute('SELECT pg_sleep(1.2)')).handle(MESSAGE)

    def test_work_is_no_silence(self):
        def long_statement(stack, db, run):
            return stack.execute(db, 'SELECT pg_sleep(9)' if run == 1 else 'SELECT')

        def long_effect(stack, db, run):
            return (time.sleep if stack.api is idem else asyncio.sleep)(9 if run == 1 else 0)

        with watchdog_period(4), ThreadPoolExecutor(2 * len(STACKS)) as pool:
            runs = [pool.submit(handle, name, effect) for name in STACKS for effect in (long_statement, long_effect)]
        self.assertEqual([run.result() for run in runs], [1] * len(runs))
