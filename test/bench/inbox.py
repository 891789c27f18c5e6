"""The packages' inboxes against a handwritten one on the same driver.  The programs are in consumers/."""

import os
import re
import statistics
import subprocess
import sys

from figures import Bench, Failed, main, psql, say

TABLES = """
CREATE EXTENSION idem;
CREATE TABLE wallet (customer integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
INSERT INTO wallet SELECT generate_series(0, 999);
CREATE TABLE handwritten_inbox (consumer text, event_id uuid, PRIMARY KEY (consumer, event_id))"""
GOALS = {'one': ('one by one', 0.7), 'batch': ('in batches of 100', 3)}


class Inboxes(Bench):
    def prepare(self):
        psql('postgres', TABLES)

    def python(self):
        self.compare('Python', [os.environ['BENCH_PYTHON'], 'test/bench/consumers/inbox.py'])

    def typescript(self):
        self.compare('TypeScript', ['node', 'test/bench/consumers/inbox.cjs'])

    def java(self):
        self.compare('Java', ['java', '-cp', os.environ['BENCH_CLASS_PATH'], 'InboxBench'])

    def compare(self, language, command):
        rounds = [{way: rate(command, way, 2 if self.quick else 5) for way in ('handwritten', *GOALS)}
                  for _ in range(1 if self.quick else 3)]
        say(f'{language}: {rounds}')
        for way, (name, goal) in GOALS.items():
            self.figure(f'{language}, messages a second {name}', statistics.median(one[way] for one in rounds),
                        statistics.median(one['handwritten'] for one in rounds),
                        statistics.median(one[way] / one['handwritten'] for one in rounds), goal)


def rate(command, way, seconds):
    done = subprocess.run([*command, way, str(seconds)], text=True, capture_output=True,
                          env=os.environ | {'PYTHONPATH': 'clients/python', 'PGHOST': '127.0.0.1'})
    if done.returncode != 0:
        raise Failed(done.stderr.strip())
    return round(float(re.search(r'^[\d.]+$', done.stdout, re.MULTILINE)[0]))


sys.exit(main(Inboxes, ['python', 'typescript', 'java']))
