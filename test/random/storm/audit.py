"""Both storms end with idem-audit, which has to agree with their checkers."""

import csv
import os
import subprocess

import psycopg

PLANT_LOSS = """
DELETE FROM idem.inbox
WHERE (consumer, event_id) = (SELECT consumer, event_id FROM idem.inbox WHERE consumer = %s LIMIT 1)
RETURNING event_id::text"""


def disagreements(dsn: str, topic: str, consumer: str, lost: set[str]) -> list[str]:
    """lost has the ids of the events without an effect.  This removes one id from the inbox."""
    def compare(expected: set[str]) -> list[str]:
        done = subprocess.run([os.environ['IDEM_AUDIT'], '--from', dsn, '--to', dsn, '--topic', topic,
                               '--consumer', consumer, '--grace', '0', '--format', 'csv'],
                              stdout=subprocess.PIPE, text=True, check=False, timeout=600)
        listed = {row['event_id'] for row in csv.DictReader(done.stdout.splitlines())}
        if (done.returncode, listed) == (1 if expected else 0, expected):
            return []
        return [f'idem-audit exits with {done.returncode}, and differs in {sorted(listed ^ expected)[:10]}']

    found = compare(lost)
    with psycopg.connect(dsn) as db:
        planted = {event_id for event_id, in db.execute(PLANT_LOSS, [consumer])}
    return found + compare(lost | planted)
