"""idem-audit against two sorted COPYs and comm, which hold a snapshot throughout."""

import os
import subprocess
import sys
import time
from pathlib import Path

from figures import Bench, Failed, main, psql

FOLDER = Path(os.environ['BENCH_FOLDER'])
BUILD = FOLDER / 'stage/build'
INBOXES = {'extension': ('dbname=inbox', 4), 'plain': (f'host={FOLDER}/plain', 7)}      # with the slowdown allowed
EVENTS = """
TRUNCATE idem.outbox;
INSERT INTO idem.outbox (topic, partition_key, event_type, payload, published_at, kafka_partition, kafka_offset)
SELECT 't', n, 'paid', to_jsonb(repeat('x', 400)), now(), 0, n FROM generate_series(1, {}) AS n;
VACUUM ANALYZE idem.outbox"""
LOST = 10
APPLY = """
psql -Xc "COPY (SELECT 'c', event_id, idem.inbox_slot(event_id) FROM idem.outbox WHERE seq % $2 <> 0) TO STDOUT" |
psql -Xq -d "$1" -c 'TRUNCATE idem.inbox' -c 'COPY idem.inbox (consumer, event_id, slot) FROM STDIN' \
    -c 'VACUUM ANALYZE idem.inbox'"""
COMM = """
LC_ALL=C comm -23 <(psql -Xc "COPY (SELECT event_id FROM idem.outbox WHERE topic = 't' ORDER BY 1) TO STDOUT") \
    <(psql -X -d "$1" -c "COPY (SELECT event_id FROM idem.inbox WHERE consumer = 'c' ORDER BY 1) TO STDOUT")"""
AUDIT = f"""
command time -q -f %M -o '{FOLDER}/kilobytes' '{BUILD}/idem-audit' --from postgres --to "$1" --topic t --consumer c \
    --grace 0 | grep ^missing"""


def shell(script, *arguments):
    return subprocess.check_output(['bash', '-c', script, 'bash', *map(str, arguments)], text=True)


def seconds_of(script, inbox):
    start = time.monotonic()
    if len(shell(script, inbox).splitlines()) != LOST:
        raise Failed(f'this did not find the {LOST} lost events: {script}')
    return time.monotonic() - start


class Audits(Bench):
    def prepare(self):
        psql('postgres', 'CREATE EXTENSION idem; CREATE DATABASE inbox')
        psql('inbox', 'CREATE EXTENSION idem')
        psql(INBOXES['plain'][0], (BUILD / 'idem-plain.sql').read_text())

    def million(self):
        self.measure(1_000_000, ['extension', 'plain'], rounds=3)

    def ten_million(self):
        self.measure(10_000_000, ['extension'], rounds=1)

    def measure(self, events, forms, rounds):
        psql('postgres', EVENTS.format(events))
        for form in forms:
            inbox, slowdown = INBOXES[form]
            shell(APPLY, inbox, events // LOST)
            pairs = [(seconds_of(AUDIT, inbox), seconds_of(COMM, inbox)) for _ in range(rounds)]
            self.figure_of_rounds(f'seconds for {events:,} events, {form} inbox', *zip(*pairs, strict=True),
                                  round(1 / slowdown, 3), less_is_better=True)
        megabytes = int((FOLDER / 'kilobytes').read_text()) / 1024
        self.figure(f'MB for {events:,} events', megabytes, megabytes, 1, None)


sys.exit(main(Audits, ['million', 'ten_million'], full_only=['ten_million']))
