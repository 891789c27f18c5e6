"""Runs a framework's example until Ctrl-C.  Called by examples/start, which builds and installs what this needs."""

import argparse
import os
import re
import secrets
import shlex
import shutil
import signal
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path

import psycopg
from frameworks import FRAMEWORKS, Addresses, Example
from parts import EXAMPLES, Cluster, Failed, Kafka, MockBroker, Programs, free_port, wait_for

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
START_SECONDS = 300     # two JVMs with their migrations, on a busy machine


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument('example', choices=FRAMEWORKS)
    parser.add_argument('--folder', type=Path, required=True, help='empty folder for everything that is made')
    parser.add_argument('--bin', required=True, help='folder of the PostgreSQL programs')
    parser.add_argument('--kafka-jars', help='folder of the jars of Apache Kafka, to use it instead of examples/broker')
    return parser.parse_args()


def start_postgres(cluster: Cluster) -> None:
    """Starts a server like a managed one, and sets the PG variables for its administrator, who is no superuser."""
    cluster.create("shared_preload_libraries = ''\nlisten_addresses = '127.0.0.1'\n")
    # Other users of this machine can reach the port, but not the socket in our folder.
    (cluster.data / 'pg_hba.conf').write_text('local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n')
    cluster.start()
    password = secrets.token_hex()
    cluster.query('postgres', f"CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD '{password}'")
    os.environ.update(PGHOST='127.0.0.1', PGPORT=str(cluster.port), PGUSER='admin', PGPASSWORD=password)


def set_up(cluster: Cluster, folder: Path) -> None:
    """Runs the commands under "Set up" in the folder's README."""
    section = (folder / 'README.md').read_text(encoding='utf-8').partition('\n## Set up\n')[2].partition('\n#')[0]
    commands = re.findall(r'^    (.+)', section, re.MULTILINE)
    if not commands:
        raise Failed(f'examples/{folder.name}/README.md has no commands under "Set up"')
    print(*commands, sep='\n    ', flush=True)
    script = [f'cd {shlex.quote(str(folder))}', f'PATH={shlex.quote(str(cluster.bin))}:$PATH',
              f'python3() {{ {shlex.quote(sys.executable)} "$@"; }}',
              """trap 'echo "This command failed: $BASH_COMMAND"' ERR""", *commands]
    shell = cluster.programs.start('setup', ['bash', '-e', '-o', 'pipefail', '-c', '\n'.join(script)])
    try:
        shell.process.wait()
    except KeyboardInterrupt:
        os.killpg(shell.pid, signal.SIGKILL)    # also pip, npm or Maven
        raise
    if shell.process.returncode == 0:
        cluster.programs.started.remove(shell)
    check(cluster.programs)


def check(programs: Programs) -> None:
    """Fails if a program has ended."""
    for program in programs.started:
        program.check()


def wait_until(what: str, probe: Callable[[], bool], programs: Programs) -> None:
    def checked() -> bool:
        check(programs)
        time.sleep(0.2)
        return probe()

    wait_for(what, checked, START_SECONDS)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(('127.0.0.1', port)) == 0


def is_migrated(url: str, query: str) -> bool:
    with psycopg.connect(url) as db:
        try:
            db.execute(query)
        except psycopg.errors.UndefinedTable:
            return False
    return True


def add_operator(cluster: Cluster, example: Example) -> list[str]:
    """Creates a role that may look into idem, and returns its databases."""
    databases = list(dict.fromkeys([example.relay[1], example.consumer[1]]))
    cluster.query('postgres', f"CREATE ROLE on_call LOGIN PASSWORD '{example.password}' IN ROLE pg_monitor")
    for database in databases:
        cluster.query(database, "SELECT idem.grant_rights('operator', 'on_call')")
    return databases


def start(options: argparse.Namespace, example: Example, programs: Programs) -> None:
    print('Starting PostgreSQL and a broker ...', flush=True)
    topic, *more_topics = example.topics
    broker = (Kafka(programs, options.kafka_jars, topic, 1, more_topics) if options.kafka_jars
              else MockBroker(programs, EXAMPLES / 'broker', topic, 1, more_topics))
    cluster = Cluster(programs, options.bin)
    start_postgres(cluster)

    print(f'Setting up a copy of examples/{options.example}, as its README says:\n    ', end='')
    set_up(cluster, EXAMPLES / options.example)
    broker.wait_until_ready()

    def url(role: str, database: str) -> str:
        return f'postgresql://{role}:{example.password}@127.0.0.1:{cluster.port}/{database}'

    at = Addresses(postgres=cluster.port, service=free_port(), bank=free_port(), brokers=broker.address)
    commands = example.programs(at)
    print(f'Starting {", ".join(commands)} and idem-relay ...', flush=True)
    os.environ.update(PGPASSWORD=example.password, IDEM_NAMESPACE=f'{options.example}/development')
    for name, command in commands.items():
        programs.start(name, command)
    wait_until('the service to listen', lambda: listens(at.service), programs)
    wait_until("the consumer's tables", lambda: is_migrated(url(*example.consumer), example.result), programs)
    if 'bank' in commands:
        wait_until('the bank to listen', lambda: listens(at.bank), programs)
    # Last, because Spring installs idem when it starts.
    relay = EXAMPLES.parent / 'idem-relay'
    programs.start('idem-relay', [relay, '--dbname', url(*example.relay), '--brokers', at.brokers])
    running = "SELECT 1 FROM idem.relay_status WHERE state = 'running'"
    wait_until('idem-relay to run', lambda: bool(cluster.query(example.relay[1], running)), programs)

    psql = 'psql' if shutil.which('psql') else shlex.quote(str(cluster.bin / 'psql'))
    logins = '\n    '.join(f"{psql} {url('on_call', database)}" for database in add_operator(cluster, example))
    print(f"""
Send this request twice. The second response is a replay of the first:

    curl -i --noproxy 127.0.0.1 http://127.0.0.1:{at.service}{example.path} -H 'Authorization: Bearer token-of-asha' \
-H 'Idempotency-Key: key-1' -H 'Content-Type: application/json' -d '{example.body}'

A few seconds later, the consumer has written one row:

    {psql} {url(*example.consumer)} -c '{example.result}'

To look inside as an operator, for example at idem_health(), idem.outbox or idem.dead_letter:

    {logins}

If one of the programs ends, all of them stop. To kill things and watch them recover, run examples/lab.
Kafka is at {at.brokers}, and the logs are in {programs.folder}.
Ctrl-C stops everything and removes it.""", flush=True)


def explain(error: Exception, programs: Programs) -> None:
    """Prints the error with the end of the log of each program that has ended, or of all if none has."""
    print(f'\nFailed: {error}', file=sys.stderr)
    for program in [it for it in programs.started if it not in programs.running()] or programs.started:
        lines = program.log.read_text(errors='replace').splitlines()
        # Java's stack traces would push their causes out of sight.
        lines = [line for line in lines if not line.startswith('\tat ')]
        print(f'\nThe end of the log of {program.name}:', *lines[-25:], sep='\n    ', file=sys.stderr)


def ignore_signals() -> None:
    """A second Ctrl-C must not keep things from being stopped."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def interrupt(*_: object) -> None:
    ignore_signals()
    raise KeyboardInterrupt


def main() -> int:
    options = parse_options()
    for number in SIGNALS:
        signal.signal(number, interrupt)
    # Variables such as PGSERVICE or SPRING_FLYWAY_URL would lead to the user's own server.
    for name in [name for name in os.environ if name.startswith(('PG', 'SPRING_', 'TEST_DATABASE_URL'))]:
        del os.environ[name]
    os.environ.update(TMPDIR=str(options.folder), PSQLRC=os.devnull, PYTHONUNBUFFERED='1')
    programs = Programs(options.folder, keep=False)
    try:
        start(options, FRAMEWORKS[options.example], programs)
        while True:
            check(programs)
            time.sleep(0.5)
    except KeyboardInterrupt:
        print('\nStopping everything ...', flush=True)
        return 0
    except (Failed, OSError, psycopg.Error) as error:
        explain(error, programs)
        return 1
    finally:
        ignore_signals()
        programs.stop()


if __name__ == '__main__':
    sys.exit(main())
