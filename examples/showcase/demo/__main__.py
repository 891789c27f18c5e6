"""Shows what comes of a payment when things go wrong, with idem and without, on real parts.

Called by examples/demo, which builds and installs what this needs.  With --story it tells scenario
S1, "pay for a course, get one seat", with every request and every table.
"""

import argparse
import signal
import sys
import time

import audit
from cast import TOPIC, Cast
import contrast
import scenes
import terminal

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_options():
    parser = argparse.ArgumentParser()
    parser.add_argument('--folder', required=True, help='empty folder for everything that is made')
    parser.add_argument('--bin', required=True, help='folder of the PostgreSQL programs that have idem')
    parser.add_argument('--broker', help='the program examples/broker')
    parser.add_argument('--kafka-jars', help='folder of the jars of Apache Kafka, to use it instead')
    parser.add_argument('--brokers', help='a Kafka that is there already, to use it instead')
    parser.add_argument('--story', action='store_true', help='tell all of it')
    parser.add_argument('--managed', action='store_true', help='use the plain SQL install and idem-relay')
    parser.add_argument('--keep', action='store_true', help='leave everything running')
    return parser.parse_args()


def tell(cast, how):
    """Returns the exit status; how is the module that tells."""
    try:
        cast.start()
        if how.tell(cast) and audit.passes(cast):
            return 0
        terminal.line()
        terminal.line(terminal.paint('red', 'The ledger is wrong.'))
    except Exception as error:
        terminal.failure(cast.step, error)
    for name, lines in cast.log_tails():
        terminal.log_tail(name, lines)
    return 1


def explain_keeping(cast):
    terminal.line()
    terminal.say('Everything still runs, as you wished.')
    body = ('{"offering_id": "kafka", "amount_cents": 4900, "currency": "EUR", '
            '"payment_method_token": "card-of-asha"}')
    for what, command in [
            ('The payment side:', f"{cast.cluster.bin}/psql '{cast.cluster.dsn('payments')}'"),
            ('The enrollment side:', f"{cast.cluster.bin}/psql '{cast.cluster.dsn('enrollment')}'"),
            ('The topic:', f'kcat -C -e -b {cast.broker.address} -t {TOPIC}'),
            ('One more payment:', f"curl -i {cast.payments_address}/payments -d '{body}' "
                                  "-H 'Authorization: Bearer token-of-asha' -H 'Idempotency-Key: asha-3'"),
            ('What the acquirer did:', f'curl {cast.acquirer.address}/control'),
            ('Stop all of it, and remove it:', str(cast.write_stop_script()))]:
        terminal.line()
        terminal.line(terminal.INDENT + terminal.paint('bold', what))
        terminal.line(terminal.INDENT + '  ' + command)  # one line, so that it can be copied


def interrupt(*_):
    ignore_signals()
    raise KeyboardInterrupt


def ignore_signals():
    """A second Ctrl-C must not keep things from being stopped."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def main():
    options = parse_options()
    for number in SIGNALS:
        signal.signal(number, interrupt)
    started = time.monotonic()
    cast = Cast(options)
    keep = False
    try:
        status = tell(cast, scenes if options.story else contrast)
        if status == 0:
            terminal.line()
            terminal.line(terminal.paint('green', 'Everything came out as expected.')
                          + terminal.paint('dim', f'  Told in {time.monotonic() - started:.0f} s.'))
            if options.keep:
                explain_keeping(cast)
                keep = True
    except KeyboardInterrupt:
        terminal.line()
        terminal.line('Interrupted; stopping everything.')
        status = 130
    finally:
        ignore_signals()
        if not keep:
            cast.stop()
    return status


if __name__ == '__main__':
    sys.exit(main())
