"""Requests, calls, events and messages through each package, against handwritten code on the same driver.

The programs are in requests/.  Each operation is counted in the server's instructions, under callgrind, which writes a
count at each of the programs' marks.  It is then timed on an ordinary server.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path

from figures import Bench, Failed, main, psql, say, wait_for

FOLDER = Path(os.environ['BENCH_FOLDER'])
DUMPS = FOLDER / 'dumps'
PROGRAMS = Path('test/bench/requests')
PYTHON = [os.environ['BENCH_PYTHON'], str(PROGRAMS / 'operations.py')]
TYPESCRIPT = ['node', str(PROGRAMS / 'operations.cjs')]
JAVA = ['java', '-XX:TieredStopAtLevel=1', '-cp', os.environ['BENCH_CLASS_PATH'], 'Operations']
STACKS = {
    **dict.fromkeys(('psycopg', 'django', 'sqlalchemy'), PYTHON),
    **dict.fromkeys(('pg', 'prisma', 'drizzle', 'kysely'), TYPESCRIPT),
    **dict.fromkeys(('jdbc', 'jpa'), JAVA),
}
FORMS = ('extension', 'plain')
OPERATIONS = ('once', 'replay', 'call', 'emit', 'schedule', 'message')
LINES = [{'sku': f'tea-{n}', 'name': f'Green tea, blend number {n}', 'quantity': n, 'price': 4.5} for n in range(240)]
DOCUMENTS = {
    'small': json.dumps({'item': 'tea', 'quantity': 2, 'price': 4.9, 'currency': 'EUR', 'gift': False}),
    'large': json.dumps({'lines': LINES}),
}
# By the size: how often an operation runs before it is counted, and how often it is counted.  The small one comes
# first, and lets the driver and the server settle on their plans.
COUNTS = {'small': (12, 10), 'large': (1, 1)}
TIMED = {'small': 50, 'large': 5}
ROUNDS = 5
BACKLOG = 10_000

type Case = tuple[str, str, str]  # a way, an operation and a size


class Program:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def run(self, case: Case, times: int) -> float:
        """Returns the seconds for one."""
        way, operation, size = case
        assert self.process.stdin and self.process.stdout
        print(way, operation, times, DOCUMENTS[size], file=self.process.stdin, flush=True)
        if not (answer := self.process.stdout.readline()):
            raise Failed(f'the program has ended in {operation}')
        return float(answer) / times

    def count(self, case: Case) -> float:
        warm_up, times = COUNTS[case[2]]
        self.run(case, warm_up)
        self.run(case, times)
        # A backend's last file has no number after its pid.
        with max(DUMPS.glob('*.*'), key=lambda dump: dump.stat().st_mtime_ns).open() as lines:
            total = next(int(line.split()[1]) for line in lines if line.startswith(('summary:', 'totals:')))
        for dump in DUMPS.glob('*.*'):
            dump.unlink()
        return total / times


def environment_of(form: str, user: str = 'shop') -> dict[str, str]:
    return os.environ | {'PYTHONPATH': 'clients/python', 'PGHOST': '127.0.0.1', 'PGDATABASE': form, 'PGUSER': user}


@contextmanager
def program_of(stack: str, form: str) -> Iterator[Program]:
    pipe = subprocess.PIPE
    with subprocess.Popen([*STACKS[stack], stack], env=environment_of(form), text=True, stdin=pipe, stdout=pipe) as one:
        yield Program(one)


@contextmanager
def server(*wrapper: str) -> Iterator[None]:
    options = ['-c', 'autovacuum=off', '-c', 'log_min_messages=panic']
    with subprocess.Popen([*wrapper, 'postgres', '-D', FOLDER / 'data', *options]) as process:
        try:
            wait_for('the server', lambda: subprocess.call(['pg_isready', '-q']) == 0, pause=0.2)
            yield
        finally:
            process.terminate()


class Packages(Bench):
    def prepare(self) -> None:
        DUMPS.mkdir()
        plain_sql = Path('clients/python/idem/idem-plain.sql').read_text()
        installs = {'extension': 'CREATE EXTENSION idem', 'plain': plain_sql}
        psql('postgres', 'CREATE ROLE shop LOGIN')
        for form, install in installs.items():
            psql('postgres', f'CREATE DATABASE "{form}"')
            psql(form, install)
            psql(form, (PROGRAMS / 'tables.sql').read_text())
        subprocess.run(['pg_ctl', '--silent', '-D', FOLDER / 'data', 'stop'], check=True)

    def run(self, names: list[str]) -> int:
        for stack in STACKS:
            setattr(self, stack, lambda stack=stack: self.compare(stack))
        return int(super().run(names))

    def compare(self, stack: str) -> None:
        sizes = ['small'] if self.quick else list(DOCUMENTS)
        say(f'{stack}: counting ...')
        with server('valgrind', '-q', '--tool=callgrind', '--dump-before=pg_sleep', f'--callgrind-out-file={DUMPS}/%p'):
            counts = self.count(stack, sizes)
        say(f'{stack}: timing ...')
        with server():
            for form in FORMS:
                with program_of(stack, form) as program:
                    for operation, size in product(OPERATIONS, sizes):
                        name = f'{stack}, {form}, {operation}, {size}'
                        ours, by_hand = counts[form, operation, size], counts['hand', operation, size]
                        self.figure(f'{name}: thousand instructions', ours / 1000, by_hand / 1000, by_hand / ours, None)
                        self.time(f'{name}: milliseconds', program, operation, size)

    def count(self, stack: str, sizes: list[str]) -> dict[Case, float]:
        """By the form, or else 'hand'."""
        counts = {}
        for form in FORMS:
            sides = {form: 'idem', 'hand': 'hand'} if form == 'extension' else {form: 'idem'}
            with program_of(stack, form) as program:
                for (side, way), operation, size in product(sides.items(), OPERATIONS, sizes):
                    counts[side, operation, size] = program.count((way, operation, size))
        return counts

    def time(self, name: str, program: Program, operation: str, size: str) -> None:
        """The first round warms up."""
        _, *rounds = [
            [1000 * program.run((way, operation, size), TIMED[size]) for way in ('idem', 'hand')]
            for _ in range(1 + ROUNDS)
        ]
        self.figure_of_rounds(name, *zip(*rounds, strict=True), None, less_is_better=True)

    def graphile(self) -> None:
        def rate(worker: str, form: str) -> float:
            command = ['node', PROGRAMS / 'drain.cjs', worker, str(BACKLOG)]
            return 0.8 * BACKLOG / float(subprocess.check_output(command, env=environment_of(form, 'postgres')))

        with server():
            rounds = []
            for _ in range(1 if self.quick else 3):
                for form in FORMS:
                    psql(form, 'VACUUM')
                rounds.append([rate('graphile', 'extension'), *(rate('idem', form) for form in FORMS)])
        baseline, *rates = zip(*rounds, strict=True)
        for form, ours, goal in zip(FORMS, rates, (0.7, None), strict=True):
            self.figure_of_rounds(f'TypeScript, {form}: calls a second, against Graphile Worker', ours, baseline, goal)


if __name__ == '__main__':
    sys.exit(main(Packages, [*STACKS, 'graphile']))
