"""The lab: who got 0, 50 or 100?  Called by examples/lab, which builds and installs what this needs."""

import argparse
import os
import signal
import tempfile

from lab import Lab
from page import serve
from parts import Failed

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_options():
    parser = argparse.ArgumentParser()
    parser.add_argument('--folder', required=True, help='empty folder for everything that is made')
    parser.add_argument('--bin', required=True, help='folder of the PostgreSQL programs that have idem')
    parser.add_argument('--kafka-jars', required=True, help='folder of the jars of Apache Kafka')
    parser.add_argument('--port', type=int, required=True, help='port of the page, or the next that is free')
    return parser.parse_args()


def interrupt(*_):
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)  # a second Ctrl-C must not keep things from being stopped
    raise KeyboardInterrupt


def main():
    options = parse_options()
    for number in SIGNALS:
        signal.signal(number, interrupt)
    tempfile.tempdir = options.folder  # what libraries leave goes with it
    lab = Lab(options.folder, options.bin, options.kafka_jars)
    try:
        print('Starting PostgreSQL and Apache Kafka ...', flush=True)
        lab.start()
        serve(lab, options.port)
    except KeyboardInterrupt:
        print('\nStopping everything ...', flush=True)
        return 0
    except Failed as error:
        print(f'Failed: {error}', flush=True)
        return 1
    finally:
        lab.stop()


if __name__ == '__main__':
    os._exit(main())  # does not wait for a run that is under way
