"""Writes numbered events in bulk, from sessions that compete for the same keys."""

import logging
import random

import psycopg
from app import CONFIG, journal, spawn
from pace import pause

BATCH = """
WITH bumped AS (INSERT INTO counter VALUES (%(key)s, %(size)s)
                ON CONFLICT (key) DO UPDATE SET n = counter.n + excluded.n RETURNING *)
SELECT max(outbox_emit('sequences', key, 'counted', to_jsonb(i), ordered => true)::text)
FROM bumped, generate_series(n - %(size)s + 1, n) AS i"""


def write(synchronous_commit: str, size: int) -> None:
    while True:
        try:
            with psycopg.connect(CONFIG['dsn'], autocommit=True,
                                 options=f'-c synchronous_commit={synchronous_commit}') as db:
                warnings: list[object] = []     # a COMMIT that warns has an unknown outcome
                db.add_notice_handler(warnings.append)
                while not warnings:
                    (event,), = db.execute(BATCH, {'key': f'key{random.randrange(200)}', 'size': size})
                    if synchronous_commit == 'on' and not warnings:
                        journal(event)
                    pause(0.1)
        except psycopg.OperationalError as error:
            logging.warning('%r', error)
            pause(0.3)


for session in CONFIG['writers']:
    spawn(write, *session)
