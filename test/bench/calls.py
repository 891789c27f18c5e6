"""The packages' work against what a provider of 200 ms allows, and pg-boss beside TypeScript.

Each program in workers/ makes calls until it is killed.  The times come from the provider's ledger.
"""

import os
import random
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import psycopg
from figures import Bench, Failed, cpu_usec, main, psql, say, wait_for

FOLDER = Path(os.environ['BENCH_FOLDER'])
WORKERS = 'test/bench/workers'
COMMANDS = {
    'Python': [os.environ['BENCH_PYTHON'], f'{WORKERS}/worker.py'],
    'asyncio': [os.environ['BENCH_PYTHON'], f'{WORKERS}/worker_aio.py'],
    # As in inbox.py, without the second tier.
    'Java': ['java', '-XX:TieredStopAtLevel=1', '-cp', os.environ['BENCH_CLASS_PATH'], 'CallWorker'],
    'TypeScript': ['node', f'{WORKERS}/worker.cjs'],
}
CONCURRENCY = 32
LIMIT = CONCURRENCY / 0.2
BACKLOGS = (1_000, 100_000)
BATCH = 2_000               # each schedule holds a lock until it commits
SCHEDULE = "SELECT idem_schedule('bench', gen_random_uuid(), %(operation)s) FROM generate_series(1, %(count)s)"
PAST_CALLS = 100_000
FAILING = 2_000
SCHEDULE_FAILING = f"SELECT idem_schedule('bench', 'revoked-' || n, %s) FROM generate_series(1, {FAILING}) AS n"
STREAM_RATE = 20
STREAM_SECONDS = 90
TENANT_RATE = 5             # calls a second, of which each tenth is healthy
TENANT_SECONDS = 40
ENQUEUE = 'INSERT INTO pgboss.job (name) SELECT %(operation)s FROM generate_series(1, %(count)s)'


class Queue:
    """A database in which so many calls are due."""

    def __init__(self, form, backlog, purpose='rate'):
        self.backlog = backlog
        self.statement = ENQUEUE if form == 'pg-boss' else SCHEDULE
        name = f'{form}_{backlog}_{purpose}'.replace('-', '').lower()
        port = os.environ['BENCH_PLAIN_PORT' if form == 'plain' else 'PGPORT']
        self.environment = os.environ | {
            'PYTHONPATH': 'clients/python', 'PGHOST': '127.0.0.1', 'PGPORT': port, 'PGDATABASE': name}
        server = f'host=127.0.0.1 port={port}'
        psql(f'{server} dbname=postgres', f'CREATE DATABASE {name}')
        self.install(form, f'{server} dbname={name}')
        self.db = psycopg.connect(server, dbname=name, autocommit=True)
        say(f'{form}: scheduling {backlog:,} calls ...')
        for start in range(0, backlog, BATCH):
            self.add(min(BATCH, backlog - start))
        self.db.execute('VACUUM ANALYZE')

    def install(self, form, database):
        if form == 'pg-boss':
            subprocess.run(['node', f'{WORKERS}/boss.cjs', '0', '0', 'sms', 'mail'], env=self.environment, check=True)
        elif form == 'plain':
            psql(database, (FOLDER / 'stage/build/idem-plain.sql').read_text())
        else:
            psql(database, 'CREATE EXTENSION idem')

    def add(self, count, operation='sms'):
        self.db.execute(self.statement, {'count': count, 'operation': operation})

    @contextmanager
    def during_dump(self, past_calls):
        with psycopg.connect(self.db.info.dsn) as dump:
            dump.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            dump.execute('SELECT')
            say(f'making {past_calls:,} past calls ...')
            self.db.execute(Path('test/bench/calls.sql').read_text())
            self.db.execute('CALL make_past_calls(%s)', [past_calls])
            yield


class Ledger:
    """When the calls of one program have reached the provider."""

    def __init__(self, file, program):
        self.file = file
        self.program = program
        self.unread = ''
        self.times = {}
        self.last_failure = None

    def read(self):
        if self.program.poll() is not None:
            raise Failed(f'{self.program.args} has ended')
        *lines, self.unread = (self.unread + self.file.read()).split('\n')
        for moment, _, key, pid, *_ in map(str.split, lines):
            if int(pid) != self.program.pid:
                continue
            if key.startswith('revoked'):
                self.last_failure = float(moment)
                continue
            if key in self.times:
                raise Failed(f'the call {key} was made twice')
            self.times[key] = float(moment)
        return list(self.times.values())


class Calls(Bench):
    provider = None

    def prepare(self):
        self.queues = {}
        self.provider = subprocess.Popen([sys.executable, f'{WORKERS}/provider.py', FOLDER / 'ledger', '0'],
                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.port = self.provider.stdout.readline().strip()

    def clean_up(self):
        if self.provider:
            self.provider.communicate()

    def python(self):
        self.measure('Python', COMMANDS['Python'])

    def asyncio(self):
        self.measure('asyncio', COMMANDS['asyncio'])

    def java(self):
        self.measure('Java', COMMANDS['Java'])

    def typescript(self):
        self.measure('TypeScript', COMMANDS['TypeScript'])

    def pgboss(self):
        self.measure('TypeScript', ['node', f'{WORKERS}/boss.cjs'], forms=['pg-boss'], has_goals=False)

    def snapshot(self):
        past_calls = PAST_CALLS // 10 if self.quick else PAST_CALLS
        for form in 'extension', 'plain':
            dumped = Queue(form, BACKLOGS[0], 'snapshot')
            with dumped.during_dump(past_calls):
                for language, command in COMMANDS.items():
                    usual, _ = self.steady_rate(command, self.queue(form, BACKLOGS[0]))
                    rate, _ = self.steady_rate(command, dumped)
                    self.figure(f'{language}, {form}, calls a second after {past_calls:,} under an old snapshot',
                                rate, usual, rate / usual, 0.5)

    def measure(self, language, command, forms=('extension', 'plain'), has_goals=True):
        backlogs = BACKLOGS[:1] if self.quick else BACKLOGS
        for form in forms:
            for backlog in backlogs:
                rate, cpu = self.steady_rate(command, self.queue(form, backlog))
                self.figure(f'{language}, {form}, calls a second with {backlog:,} due', rate, LIMIT, rate / LIMIT,
                            0.85 if has_goals else None, cpu_usec=round(cpu))
            delay = self.longest_delay(command, self.queue(form, backlogs[-1]))
            self.figure(f'{language}, {form}, seconds until an idle worker calls', delay, 1, 1 / delay,
                        1 if has_goals else None)
            if has_goals:
                wait = self.delay_beside_failing_tenant(command, Queue(form, 0, f'{language}_tenant'))
                self.figure(f'{language}, {form}, longest delay beside a failing tenant', wait, 2, 2 / wait, 1)
        if has_goals and not self.quick:
            for form, operation in ('extension', 'sms'), ('plain', 'payment'):
                first, late = self.delays_behind_failing_calls(command, Queue(form, 0, language), operation)
                self.figure(f'{language}, {form}, seconds until a call passes failing ones', first, 35, 35 / first, 1)
                self.figure(f'{language}, {form}, longest delay once a stream has caught up', late, 5, 5 / late, 1)

    def queue(self, form, backlog):
        if (form, backlog) not in self.queues:
            self.queues[form, backlog] = Queue(form, backlog)
        return self.queues[form, backlog]

    def steady_rate(self, command, queue):
        """Calls a second, and the program's CPU time for each.  They come in waves, so it times whole waves."""
        first, last = 10 * CONCURRENCY, 40 * CONCURRENCY
        replaced = 0

        def run_until(number):
            def is_there():
                nonlocal replaced
                made = len(ledger.read())
                queue.add(made - replaced)
                replaced = made
                return made > number

            wait_for(f'call {number}', is_there, pause=0.2)
            return replaced, cpu_usec(ledger.program.pid)

        with self.working(command, queue, 'sms') as ledger:
            calls_before, cpu_before = run_until(first)
            calls, cpu = run_until(last)
            times = ledger.read()
        return (last - first) / (times[last] - times[first]), (cpu - cpu_before) / (calls - calls_before)

    def longest_delay(self, command, queue):
        """From before the schedule to the provider, for an operation that has no backlog."""
        def delay_of_one(pause):
            due, before = time.time() + pause, len(ledger.read())
            wait_for('the pause', lambda: time.time() > due)
            start = time.time()
            queue.add(1, 'mail')
            return wait_for('the call', lambda: ledger.read()[before:])[0] - start

        with self.working(command, queue, 'mail') as ledger:
            delay_of_one(0)     # to warm up
            # After the shortest pause, the worker has only just found nothing.
            return max(delay_of_one(pause) for pause in [0.05, *(random.uniform(0.05, 0.5) for _ in range(7))])

    def delays_behind_failing_calls(self, command, queue, operation):
        """The seconds until any call of a stream goes out, and the longest delay of a call in its last third."""
        def seconds_since_failure():
            ledger.read()
            return time.time() - (ledger.last_failure or time.time())

        queue.db.execute(SCHEDULE_FAILING, [operation])
        scheduled = {}
        with (FOLDER / 'failures.log').open('a') as log, self.working(command, queue, operation, log) as ledger:
            # The worst moment: the longest pause has only just begun.
            wait_for('the worker to slow down', lambda: seconds_since_failure() > 17)
            wait_for('its next try', lambda: seconds_since_failure() < 1)
            start = time.time()
            for number in range(STREAM_RATE * STREAM_SECONDS):
                wait_for('the next call', lambda due=start + number / STREAM_RATE: time.time() > due)
                scheduled[f'healthy-{number}'] = time.time()
                queue.db.execute("SELECT idem_schedule('bench', %s::text, %s)", [f'healthy-{number}', operation])
            wait_for('the stream to end', lambda: len(ledger.read()) == len(scheduled))
        delays = [ledger.times[key] - moment for key, moment in scheduled.items()]
        return min(ledger.times.values()) - start, max(delays[-len(delays) // 3:])

    def delay_beside_failing_tenant(self, command, queue):
        """The longest delay of a healthy call, with independent_failures, while nine of ten calls always fail."""
        scheduled = {}
        with (FOLDER / 'failures.log').open('a') as log, self.working(command, queue, 'webhook', log) as ledger:
            queue.add(1, 'webhook')
            wait_for('the worker to start', ledger.read)
            start = time.time()
            for number in range(TENANT_RATE * TENANT_SECONDS):
                wait_for('the next call', lambda due=start + number / TENANT_RATE: time.time() > due)
                tenant = 'healthy' if number % 10 == 5 else 'revoked'
                key = f'{tenant}-{number}'
                if tenant == 'healthy':
                    scheduled[key] = time.time()
                queue.db.execute("SELECT idem_schedule(%s::text, %s::text, 'webhook')", [tenant, key])
            wait_for('the healthy calls', lambda: len(ledger.read()) > len(scheduled))
        return max(ledger.times[key] - moment for key, moment in scheduled.items())

    @contextmanager
    def working(self, command, queue, operation, log=sys.stderr):
        arguments = [str(CONCURRENCY), self.port, operation]
        with subprocess.Popen(command + arguments, env=queue.environment, stdout=log, stderr=log) as program, \
                (FOLDER / 'ledger').open() as file:
            try:
                yield Ledger(file, program)
            finally:
                program.kill()


sys.exit(main(Calls, ['python', 'asyncio', 'java', 'typescript', 'pgboss', 'snapshot']))
