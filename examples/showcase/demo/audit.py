"""The demo's last step: idem-audit compares the outbox of payments with the inbox of enrollment."""

import subprocess

import terminal
from cast import TOPIC, Cast
from parts import EXAMPLES


def passes(cast: Cast) -> bool:
    cast.step = 'the audit'
    done = subprocess.run(
        [EXAMPLES.parent / 'idem-audit', '--from', cast.cluster.dsn('payments'), '--to', cast.cluster.dsn('enrollment'),
         '--topic', TOPIC, '--consumer', 'enrollment', '--grace', '0'],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    terminal.line()
    terminal.line(terminal.INDENT + terminal.paint('bold', 'idem-audit') + '  compares the outbox with the inbox')
    for line in done.stdout.splitlines():
        terminal.line(terminal.INDENT + line)
    return done.returncode == 0
